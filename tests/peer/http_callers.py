"""What the Python example of a service that speaks HTTP makes of requests: http_callers.py EXAMPLE < http-signature.json"""

import email.message
import importlib.util
import json
import sys
import types

spec = importlib.util.spec_from_file_location("example", sys.argv[1])
example = importlib.util.module_from_spec(spec)
spec.loader.exec_module(example)


def asked(test):
    headers = email.message.Message()
    for name, value in test["headers"]:
        headers.add_header(name, value.encode().decode("latin-1"))  # as http.server decodes it
    path = test["path"] + ("?" + test["query"] if test["query"] else "")
    return types.SimpleNamespace(headers=headers, path=path, command=test["method"])


said = {}
for group in json.load(sys.stdin)["testGroups"]:
    for test in group["tests"]:
        if group["type"] == "http-check" and "secret" in test:
            example.SERVICE, example.time = group["service"], types.SimpleNamespace(time=lambda at=test["at"]: at)
            try:
                said[test["tcId"]] = example.caller(asked(test), bytes.fromhex(test["payload"]), test["secret"].encode())
            except PermissionError:
                said[test["tcId"]] = None
print(json.dumps(said))
