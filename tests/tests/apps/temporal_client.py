"""Workflows that fail if a stopped worker's long polls get their tasks: temporal_client.py URL NAME"""

import asyncio
import os
import sys
from datetime import timedelta
from pathlib import Path

from temporalio import activity, workflow
from temporalio.client import Client, TLSConfig
from temporalio.common import RetryPolicy
from temporalio.worker import UnsandboxedWorkflowRunner, Worker

url, queue, *role = sys.argv[1:]


@activity.defn
async def double(number: int) -> int:
    return 2 * number


@workflow.defn
class Double:
    @workflow.run
    async def run(self, number: int) -> int:
        once = RetryPolicy(maximum_attempts=1)
        limit = timedelta(seconds=20)
        return await workflow.execute_activity(double, number, start_to_close_timeout=limit, retry_policy=once)


async def main(certificate):
    client = await Client.connect(url.split("//")[1], tls=certificate and TLSConfig(server_root_ca_cert=certificate))
    if role:
        runner = UnsandboxedWorkflowRunner()
        await Worker(client, task_queue=queue, workflows=[Double], activities=[double], workflow_runner=runner).run()
    for numbers in [range(2), range(2, 10)]:
        worker = await asyncio.create_subprocess_exec(sys.executable, *sys.argv, "worker")
        try:
            runs = [client.execute_workflow(Double.run, it, id=f"{queue}-{it}", task_queue=queue) for it in numbers]
            print(await asyncio.wait_for(asyncio.gather(*runs), 120))
        finally:
            worker.kill()
            await worker.wait()


asyncio.run(main(Path(os.environ["CERTIFICATE"]).read_bytes() if "CERTIFICATE" in os.environ else False))
