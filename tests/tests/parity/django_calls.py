"""A Django app with the middleware of a new project, under waitress, called by requests."""

import re
import sys
from pathlib import Path

import django
import requests
from compare import TIMEOUT_SECONDS, compare, mask_body, mask_header, serve_wsgi
from django.conf import settings
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.shortcuts import redirect, render
from django.urls import path

PASSWORD = "a password for the test"
FORM = '<form method="post">{% csrf_token %}{{ form }}</form>'
TEMPLATES = {"registration/login.html": FORM, "notes.html": "{{ user }} {{ notes }}" + FORM}

settings.configure(
    ALLOWED_HOSTS=["127.0.0.1"],
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.sqlite3",
            "NAME": Path(sys.argv[3]).with_name("db.sqlite3"),
            "OPTIONS": {"init_command": "PRAGMA synchronous = OFF"},
        }
    },
    INSTALLED_APPS=[f"django.contrib.{name}" for name in ("auth", "contenttypes", "messages", "sessions")],
    LOGIN_URL="/login/",
    LOGOUT_REDIRECT_URL="/login/",
    MIDDLEWARE=[
        "django.middleware.security.SecurityMiddleware",
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.common.CommonMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
        "django.middleware.clickjacking.XFrameOptionsMiddleware",
    ],
    # The default is slow by design.
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="a key for the test",
    TEMPLATES=[
        {
            "BACKEND": "django.template.backends.django.DjangoTemplates",
            "OPTIONS": {
                "context_processors": ["django.contrib.auth.context_processors.auth"],
                "loaders": [("django.template.loaders.locmem.Loader", TEMPLATES)],
            },
        }
    ],
)
django.setup()


def notes(request):
    stored = request.session.get("notes", [])
    if request.method == "POST":
        request.session["notes"] = [*stored, request.POST["text"]]
        return redirect(request.build_absolute_uri())
    return render(request, "notes.html", {"notes": ", ".join(stored)})


def set_up():
    """Creates the database with one user, and returns the URL patterns."""
    from django.contrib.auth import decorators, models, views

    call_command("migrate", verbosity=0)
    models.User.objects.create_user("ada", password=PASSWORD)
    return [
        path("login/", views.LoginView.as_view()),
        path("logout/", views.LogoutView.as_view()),
        path("notes/", decorators.login_required(notes)),
    ]


def calls(base):
    session = requests.Session()

    def call(statuses, method, path, **options):
        response = session.request(method, base + path, timeout=TIMEOUT_SECONDS, **options)
        assert [it.status_code for it in [*response.history, response]] == statuses, f"{response.url}: {response.text}"
        assert response.url.startswith(f"{base}/"), response.url
        return response

    def submit(statuses, page, **fields):
        token = re.search(r'name="csrfmiddlewaretoken" value="(\w+)"', page.text)[1]
        # Django compares a browser's Origin with the Host that it receives.
        headers = {"Origin": base, "Referer": page.url}
        data = fields | {"csrfmiddlewaretoken": token}
        return call(statuses, "POST", page.url.removeprefix(base), data=data, headers=headers)

    # APPEND_SLASH redirects first, and login_required second.
    page = call([301, 302, 200], "GET", "/notes")
    call([403], "POST", "/login/", data={"username": "ada", "password": PASSWORD})
    page = submit([200], page, username="ada", password="wrong")
    assert "sessionid" not in session.cookies
    page = submit([302, 200], page, username="ada", password=PASSWORD)
    assert sorted(session.cookies.keys()) == ["csrftoken", "sessionid"]
    submit([302, 200], page, text="first")
    token = {"X-CSRFToken": session.cookies["csrftoken"]}
    assert call([302, 200], "POST", "/notes/", data={"text": "zwölf"}, headers=token).text.startswith("ada first, zwölf")
    call([403], "POST", "/notes/", data={"text": "forged"}, headers={"X-CSRFToken": "x" * 32})
    call([404], "GET", "/missing/")
    call([405], "GET", "/logout/")
    call([302, 200], "POST", "/logout/", headers=token)
    assert "sessionid" not in session.cookies
    call([302, 200], "GET", "/notes/")


def normalize(exchange):
    """Masks random tokens and session ids, and the times that are relative to the request."""
    exchange = mask_header(exchange, "set-cookie", r"(?<==)\w{32}(?=;)|(?<=expires=)(?!Thu, 01 Jan 1970)[^;]+")
    return mask_body(mask_header(exchange, "expires", ".+ GMT"), rb'(?<=value=")\w{64}', b"*" * 64)


urlpatterns = set_up()
serve_wsgi(get_wsgi_application())
compare(calls, normalize)
