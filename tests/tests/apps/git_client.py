"""A developer's day with git: git_client.py URL NAME"""

import os
import random
import subprocess
import sys
from base64 import b64encode
from pathlib import Path

remote = f"{sys.argv[1]}/{sys.argv[2]}.git"
settings = {"user.name": "Test", "user.email": "test@example.com", "init.defaultBranch": "main"}
if key := os.environ.get("API_KEY"):
    # The door also serves anonymous callers, so git would get no challenge.
    settings["http.extraHeader"] = "Authorization: Basic " + b64encode(f"git:{key}".encode()).decode()
    os.environ["GIT_SSL_CAINFO"] = os.environ["CERTIFICATE"]


def git(*arguments, text=None):
    options = [word for name, value in settings.items() for word in ("-c", f"{name}={value}")]
    return subprocess.check_output(["git", *options, *arguments], input=text, text=True).strip()


def push(name, size):
    Path("work", name).write_bytes(random.Random(name).randbytes(size))
    git("-C", "work", "add", name)
    git("-C", "work", "commit", "--message", name)
    git("-C", "work", "push", remote, "main")


git("init", "work")
push("small", 10)
git("clone", remote, "early")
# git sends a push of over 1 MB in chunks. The second one exceeds body-max, and so does a clone.
push("medium", 8_000_000)
push("large", 30_000_000)
git("-C", "work", "update-ref", "--stdin", text="".join(f"create refs/tags/v{it} HEAD\n" for it in range(300)))
git("-C", "work", "push", "--tags", remote)
git("-C", "early", "pull")
git("clone", remote, "whole")
git("clone", "--depth", "1", remote, "shallow")
git("-c", "protocol.version=0", "clone", remote, "old")
for clone in ["work", "early", "whole", "shallow", "old"]:
    print(clone, git("-C", clone, "rev-parse", "HEAD^{tree}"), len(git("-C", clone, "tag").split()))
