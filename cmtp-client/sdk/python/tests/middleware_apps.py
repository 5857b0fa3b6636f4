"""Services behind the middleware, for test_middleware.py:  middleware_apps.py NAME SOCKET-FD OPTIONS-AS-JSON

Each responds with what it received. Below /admin, it is a mounted application with its own middleware.
"""

import dataclasses
import hashlib
import json
import os
import socket
import sys

import cmtp


def report(context, headers, body):
    return {
        "did": context["cmtp.caller"],
        "caller": dataclasses.asdict(context["cmtp"]),
        "headers": dict(headers),
        "sha256": hashlib.sha256(body).hexdigest(),
    }


def fastapi_app():
    from fastapi import FastAPI, Request
    from fastapi.responses import StreamingResponse

    def guarded():
        app = FastAPI()
        app.add_middleware(cmtp.asgi.RequireCaller, **options())

        @app.post("/events")
        def events(words: list[str]):
            return StreamingResponse((f"data: {word}\n\n" for word in words), media_type="text/event-stream")

        @app.api_route("/{path:path}", methods=["GET", "POST"])
        async def echo(request: Request):
            return report(request.scope, request.headers, await request.body())

        return app

    root = FastAPI()
    root.mount("/admin", guarded())
    root.mount("/", guarded())
    return root


def flask_app():
    from flask import Flask, Response, request
    from werkzeug.middleware.dispatcher import DispatcherMiddleware

    app = Flask(__name__)
    app.wsgi_app = cmtp.wsgi.RequireCaller(app.wsgi_app, **options())

    @app.post("/events")
    def events():
        return Response((f"data: {word}\n\n" for word in request.get_json()), mimetype="text/event-stream")

    @app.route("/<path:path>", methods=["GET", "POST"])
    def echo(path):
        return report(request.environ, request.headers, request.get_data())

    return DispatcherMiddleware(app, {"/admin": app})


def django_app():
    from django.conf import settings
    from django.core.wsgi import get_wsgi_application
    from django.http import JsonResponse, StreamingHttpResponse
    from django.urls import path

    def events(request):
        return StreamingHttpResponse((f"data: {word}\n\n" for word in json.load(request)), content_type="text/event-stream")

    def echo(request, rest):
        return JsonResponse(report(request.META, request.headers, request.read()))

    settings.configure(ROOT_URLCONF=(path("events", events), path("<path:rest>", echo)), ALLOWED_HOSTS=["*"])
    return cmtp.wsgi.RequireCaller(get_wsgi_application(), **options())


def options():
    return json.loads(os.environ["MIDDLEWARE_OPTIONS"])


if __name__ == "__main__":
    name, descriptor, os.environ["MIDDLEWARE_OPTIONS"] = sys.argv[1:]
    framework, server = name.split("-")
    if server == "uvicorn":
        import uvicorn

        config = uvicorn.Config(fastapi_app(), log_level="warning", lifespan="on")
        uvicorn.Server(config).run([socket.socket(fileno=int(descriptor))])
    elif server == "waitress":
        import waitress

        waitress.serve(flask_app(), sockets=[socket.socket(fileno=int(descriptor))])
    else:
        # --preload makes the middleware before the fork.
        arguments = ["--preload", "--bind", f"fd://{descriptor}", "--log-level", "warning", "--no-control-socket"]
        arguments += ["--chdir", os.path.dirname(__file__), f"middleware_apps:{framework}_app()"]
        os.execv(sys.executable, [sys.executable, "-m", "gunicorn", *arguments])
