"""An API in the style of OpenAI's, under uvicorn, called by the openai package."""

import json
import queue

import openai
from compare import TIMEOUT_SECONDS, compare, serve_asgi
from starlette.applications import Starlette
from starlette.responses import JSONResponse, StreamingResponse
from starlette.routing import Route

KEY = "sk-credential-marker-41b7e0d3c58a"
WORDS = ["One", " two", " drei", " 四"]
COMPLETION = {"id": "chatcmpl-1", "created": 1, "model": "small"}

# The words that the client has received. The service sends no event before the previous one is here.
received = queue.Queue()


def events():
    for word in WORDS:
        chunk = COMPLETION | {"object": "chat.completion.chunk", "choices": [{"index": 0, "delta": {"content": word}}]}
        yield f"data: {json.dumps(chunk, ensure_ascii=False)}\n\n"
        assert received.get(timeout=TIMEOUT_SECONDS) == word
    yield "data: [DONE]\n\n"


def error(status, code, headers=None):
    return JSONResponse({"error": {"message": code.replace("_", " "), "code": code}}, status, headers)


async def complete(request):
    body = await request.json()
    if request.headers["authorization"] != f"Bearer {KEY}":
        return error(401, "invalid_api_key")
    if body["model"] == "busy":
        return error(429, "rate_limit_exceeded", {"retry-after": "1", "retry-after-ms": "1"})
    headers = {"x-request-id": "req-1", "x-ratelimit-remaining-tokens": "99"}
    if body.get("stream"):
        return StreamingResponse(events(), headers=headers, media_type="text/event-stream")
    choice = {"index": 0, "finish_reason": "stop", "message": {"role": "assistant", "content": "".join(WORDS)}}
    return JSONResponse(COMPLETION | {"object": "chat.completion", "choices": [choice]}, headers=headers)


def calls(base):
    def create(key=KEY, model="small", **options):
        chat = client.with_options(api_key=key).chat
        return chat.completions.create(model=model, messages=[{"role": "user", "content": "Count"}], **options)

    def failure(**options):
        try:
            create(**options)
        except openai.APIStatusError as error:
            return error
        raise AssertionError(f"{options} succeeds at {base}")

    client = openai.OpenAI(base_url=f"{base}/v1", api_key=KEY, timeout=TIMEOUT_SECONDS)
    completion = create()
    assert (completion.choices[0].message.content, completion._request_id) == ("".join(WORDS), "req-1")

    words = []
    for chunk in create(stream=True):
        words.append(chunk.choices[0].delta.content)
        received.put(words[-1])
    assert words == WORDS

    error = failure(key=f"{KEY}-wrong")
    assert (type(error), error.code) == (openai.AuthenticationError, "invalid_api_key")
    # The package tries three times.
    error = failure(model="busy")
    assert (type(error), error.response.headers["retry-after"]) == (openai.RateLimitError, "1")


serve_asgi(Starlette(routes=[Route("/v1/chat/completions", complete, methods=["POST"])]))
compare(calls)
