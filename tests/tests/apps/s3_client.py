"""boto3 with its default settings: s3_client.py URL NAME"""

import io
import os
import random
import sys
from concurrent.futures import ThreadPoolExecutor

import boto3

credentials = {"aws_access_key_id": "test", "aws_secret_access_key": "test-secret", "region_name": "us-east-1"}
s3 = boto3.client("s3", endpoint_url=sys.argv[1], verify=os.environ.get("CERTIFICATE"), **credentials)
bucket = {"Bucket": f"bucket-{sys.argv[2]}"}
s3.create_bucket(**bucket)

for key in ["plain", "a b+c/é=1&2", "50%/x;y", "back\\slash"]:
    s3.put_object(Key=key, Body=key.encode(), Metadata={"owner": "ada"}, **bucket)
    found = s3.get_object(Key=key, **bucket)
    print(found["Body"].read(), found["ETag"], found["Metadata"])

# Ten parts of 8 MiB at a time, in both directions.
large = random.Random(1).randbytes(100 << 20)
s3.upload_fileobj(io.BytesIO(large), Key="large", **bucket)
copy = io.BytesIO()
s3.download_fileobj(Key="large", Fileobj=copy, **bucket)
assert copy.getvalue() == large
print(s3.get_object(Key="large", Range="bytes=5-9", **bucket)["Body"].read())

# One request that exceeds body-max.
single = large[: 20 << 20]
print(s3.put_object(Key="single", Body=single, **bucket)["ETag"])
assert s3.get_object(Key="single", **bucket)["Body"].read() == single

# A burst beyond the shared door's rate.
keys = [f"many/{number}" for number in range(300)]
with ThreadPoolExecutor(10) as pool:
    attempts = pool.map(lambda key: s3.put_object(Key=key, Body=b"x", **bucket)["ResponseMetadata"], keys)
    print("retries", sum(it["RetryAttempts"] for it in attempts))
print("objects", s3.list_objects_v2(**bucket)["KeyCount"])
s3.delete_objects(Delete={"Objects": [{"Key": key} for key in keys]}, **bucket)
print("objects", s3.list_objects_v2(**bucket)["KeyCount"])
