"""Django's admin and an upload form, with a new database in the current folder: django_server.py PORT

The site names its users with the middleware from the guide. Their IDs are 1 for ada and 2 for bob.
"""

import hashlib
import re
import sys
from pathlib import Path

import django
from django.conf import settings
from django.contrib import admin
from django.contrib.auth import get_user_model
from django.core.management import call_command
from django.http import HttpResponse
from django.template import RequestContext, Template
from django.urls import path

GUIDE = Path(__file__).resolve().parents[3] / "docs/gateway/own-credentials.md"
examples = re.findall(r"```python\n(.*?)```", GUIDE.read_text(), re.DOTALL)
[middleware] = [code for code in examples if "def name_user" in code]
Path("guide.py").write_text(middleware)
sys.path.append(str(Path.cwd()))

APPS = ["admin", "auth", "contenttypes", "sessions", "messages", "staticfiles"]
PROCESSORS = [
    "django.template.context_processors.request",
    "django.contrib.auth.context_processors.auth",
    "django.contrib.messages.context_processors.messages",
]
settings.configure(
    DEBUG=True,
    SECRET_KEY="test",
    ROOT_URLCONF=__name__,
    STATIC_URL="static/",
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "site.sqlite3"}},
    INSTALLED_APPS=[f"django.contrib.{name}" for name in APPS],
    MIDDLEWARE=[
        "django.middleware.security.SecurityMiddleware",
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.common.CommonMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "guide.name_user",
        "django.contrib.messages.middleware.MessageMiddleware",
        "django.middleware.clickjacking.XFrameOptionsMiddleware",
    ],
    TEMPLATES=[
        {
            "BACKEND": "django.template.backends.django.DjangoTemplates",
            "APP_DIRS": True,
            "OPTIONS": {"context_processors": PROCESSORS},
        }
    ],
    # The default takes most of a second for each password.
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    # Django's CSRF check needs this behind any proxy that ends TLS.
    SECURE_PROXY_SSL_HEADER=("HTTP_X_FORWARDED_PROTO", "https"),
)
django.setup()

FORM = """<form method="post" enctype="multipart/form-data">
{% csrf_token %}<input type="file" name="file"><button>Send</button></form>"""


def upload(request):
    if request.method == "GET":
        return HttpResponse(Template(FORM).render(RequestContext(request)))
    file = request.FILES["file"]
    return HttpResponse(f"{request.user} {file.name} {hashlib.sha256(file.read()).hexdigest()}")


urlpatterns = [path("admin/", admin.site.urls), path("upload/", admin.site.admin_view(upload))]

call_command("migrate", verbosity=0)
for name in ["ada", "bob"]:
    get_user_model().objects.create_superuser(name, password=f"password-of-{name}")
call_command("runserver", f"127.0.0.1:{sys.argv[1]}", use_reloader=False)
