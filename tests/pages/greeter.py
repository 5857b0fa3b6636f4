"""gRPC's example service helloworld.Greeter on port 50051, with reflection."""

from concurrent.futures import ThreadPoolExecutor

import grpc
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    message_factory,
    text_format,
)
from grpc_reflection.v1alpha import reflection

PROTO = """
name: "helloworld.proto" package: "helloworld" syntax: "proto3"
message_type { name: "HelloRequest" field { name: "name" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL } }
message_type { name: "HelloReply" field { name: "message" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL } }
service {
  name: "Greeter"
  method { name: "SayHello" input_type: ".helloworld.HelloRequest" output_type: ".helloworld.HelloReply" }
}
"""

file = descriptor_pool.Default().AddSerializedFile(text_format.Parse(PROTO, descriptor_pb2.FileDescriptorProto()).SerializeToString())
Request, Reply = (message_factory.GetMessageClass(file.message_types_by_name[it]) for it in ("HelloRequest", "HelloReply"))
say_hello = grpc.unary_unary_rpc_method_handler(
    lambda request, _: Reply(message=f"Hello, {request.name}"), Request.FromString, Reply.SerializeToString
)
server = grpc.server(ThreadPoolExecutor(), [grpc.method_handlers_generic_handler("helloworld.Greeter", {"SayHello": say_hello})])
reflection.enable_server_reflection(["helloworld.Greeter"], server)
server.add_insecure_port("127.0.0.1:50051")
server.start()
print("the greeter is ready", flush=True)
server.wait_for_termination()
