"""A new Django project with the manual's settings for the session engine, in real servers."""

import os
import re
import subprocess
import sys
from pathlib import Path

import httpx
import pytest
from cluster import Cluster
from commands import COMMANDS
from page import ROOT
from servers import serve

from curfew import Client, LoginRequired

PASSWORD = "the first password"
SETTINGS = """
CURFEW = {"login_options": "shop.login.options"}
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
"""
URLS = """
from django.http import HttpResponse
urlpatterns += [path("jwt", lambda request: HttpResponse(request.curfew.jwt))]
"""
ADD_USER = f"""
from django.core.management import call_command
call_command("migrate", verbosity=0)
from django.contrib.auth.models import Group, User
User.objects.create_superuser("ada", password="{PASSWORD}").groups.add(Group.objects.create(name="sales"))
"""


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("django")
    subprocess.run([sys.executable, "-m", "django", "startproject", "shop", folder], check=True)
    page = (ROOT / "docs/use/python.md").read_text()
    blocks = re.findall(r"^```python\n# (shop/\w+\.py)\n(.*?)^```$", page, re.DOTALL | re.MULTILINE)
    for name, text in (*blocks, ("shop/settings.py", SETTINGS), ("shop/urls.py", URLS)):
        with (folder / name).open("a") as file:
            file.write(text)
    manage(folder, f"import django; django.setup()\n{ADD_USER}")
    return folder


def manage(folder: Path, code: str, **environment: str) -> None:
    environment = {**os.environ, "DJANGO_SETTINGS_MODULE": "shop.settings", **environment}
    subprocess.run([sys.executable, "-c", code], cwd=folder, env=environment, check=True)


def log_in(browser: httpx.Client) -> str:
    token = browser.get("/admin/login/").cookies["csrftoken"]
    form = {"username": "ada", "password": PASSWORD, "csrfmiddlewaretoken": token}
    assert browser.post("/admin/login/", data=form).status_code == 302
    assert browser.get("/admin/").status_code == 200
    return browser.get("/jwt").text


@pytest.mark.parametrize("command", ["urls.py", "urls.py, asgi"])
def test_password_change_in_another_process_revokes_the_login(cluster: Cluster, project: Path, command: str) -> None:
    name = f"django-{len(command)}"
    key = cluster.call("POST", "/admin/v1/applications", {"name": name})["key"]
    environment = {"DJANGO_SETTINGS_MODULE": "shop.settings", "CURFEW_AUDIENCE": name}
    with (
        serve(project, cluster.urls, key, *COMMANDS[command], **environment) as server,
        server.browser() as browser,
        Client(nodes=cluster.urls, api_key=key) as client,
    ):
        jwt = log_in(browser)
        session = client.authenticate(session_jwt=jwt)["session"]
        assert (session["claims"], session["tags"]) == ({"staff": True}, ["group:sales"])
        code = "from django.core.management import call_command; call_command('changepassword', 'ada')"
        prompt = f"import django, getpass; django.setup(); getpass.getpass = lambda *_, **__: '{PASSWORD}'"
        manage(project, f"{prompt}\n{code}", CURFEW_URL=cluster.urls[0], CURFEW_API_KEY=key, CURFEW_AUDIENCE=name)
        with pytest.raises(LoginRequired):
            client.authenticate(session_jwt=jwt)
        assert browser.get("/admin/").status_code == 302
