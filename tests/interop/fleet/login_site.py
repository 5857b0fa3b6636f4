"""Django's own login form at /login/ and at /signin/, with DEBUG on.

    login_site.py SOCKET DATABASE [USER=PASSWORD]…

SOCKET is the descriptor of a listening socket.
"""

import socket
import sys

import django
import waitress
from django.conf import settings
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.urls import path

FORM = '<form method="post">{% csrf_token %}{{ form }}</form>'

settings.configure(
    DEBUG=True,
    SECRET_KEY="test",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions"],
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.common.CommonMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        f"{__name__}.name_user",
    ],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": sys.argv[2]}},
    # The default hasher takes a second for each login.
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    TEMPLATES=[
        {
            "BACKEND": "django.template.backends.django.DjangoTemplates",
            "OPTIONS": {"loaders": [("django.template.loaders.locmem.Loader", {"registration/login.html": FORM})]},
        }
    ],
)
django.setup()


def name_user(get_response):
    def middleware(request):
        response = get_response(request)
        if request.user.is_authenticated:
            response["cmtp-user"] = request.user.username
        return response

    return middleware


def prepare():
    """Returns the URLs. These modules can't be imported before the setup."""
    from django.contrib.auth.models import User
    from django.contrib.auth.views import LoginView

    call_command("migrate", verbosity=0)
    for name, password in (it.split("=", 1) for it in sys.argv[3:]):
        User.objects.create_user(name, password=password)
    return [path(it, LoginView.as_view()) for it in ("login/", "signin/")]


urlpatterns = []
urlpatterns += prepare()
waitress.serve(get_wsgi_application(), sockets=[socket.socket(fileno=int(sys.argv[1]))])
