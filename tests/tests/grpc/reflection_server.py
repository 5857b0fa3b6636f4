"""The standard health service with reflection, for grpcurl:  reflection_server.py PORT"""

from common import serve
from grpc_health.v1 import health, health_pb2_grpc
from grpc_reflection.v1alpha import reflection


def add_services(server):
    health_pb2_grpc.add_HealthServicer_to_server(health.HealthServicer(), server)
    reflection.enable_server_reflection([health.SERVICE_NAME, reflection.SERVICE_NAME], server)


serve(add_services)
