"""The documented examples that aren't web applications."""

import os
import subprocess
import sys
from pathlib import Path

from cluster import Cluster
from page import verifier_example, write_examples


def start(directory: Path, cluster: Cluster, *command: str, **environment: str) -> subprocess.Popen[str]:
    write_examples(directory)
    settings = {"CURFEW_URL": ",".join(cluster.urls), "CURFEW_API_KEY": cluster.key, **environment}
    return subprocess.Popen(
        [sys.executable, *command],
        cwd=directory,
        env={**os.environ, **settings},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


def run(directory: Path, cluster: Cluster, *command: str, **environment: str) -> str:
    with start(directory, cluster, *command, **environment) as process:
        return process.communicate(timeout=60)[0].strip()


def test_documented_example_verifies_a_jwt(cluster: Cluster, tmp_path: Path) -> None:
    jwt = cluster.start_session("eve")["session_jwt"]
    assert run(tmp_path, cluster, "-c", f"jwt = {jwt!r}\n{verifier_example()}") == "hello eve"


def test_documented_example_revokes_a_session(cluster: Cluster, tmp_path: Path) -> None:
    assert run(tmp_path, cluster, "sessions.py") == "session_revoked"


def test_server_without_api_key_does_not_start(cluster: Cluster, tmp_path: Path) -> None:
    output = run(tmp_path, cluster, "-m", "uvicorn", "--port=0", "fastapi_app:app", CURFEW_API_KEY="")
    assert "there is no API key; run `curfew applications add" in output
    assert "Application startup failed" in output


def test_documented_tests_pass_without_a_cluster(tmp_path: Path) -> None:
    write_examples(tmp_path)
    command = [sys.executable, "-m", "pytest", "test_shop.py"]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60)
    assert "1 passed" in result.stdout, result.stdout + result.stderr


def test_celery_task_detects_revoked_session(cluster: Cluster, tmp_path: Path) -> None:
    directories = {"data_in", "results", "processed"}
    for name in directories:
        (tmp_path / name).mkdir()
    (tmp_path / "data_out").symlink_to("data_in")
    queue = {"CELERY_BROKER_URL": "filesystem://", "CELERY_RESULT_BACKEND": f"file://{tmp_path}/results"}
    session_id = cluster.start_session("eve")["session"]["session_id"]
    send = f"import tasks; print(tasks.export.delay({session_id!r}).get(timeout=50))"
    worker = ("-m", "celery", "--app=tasks", "worker", "--concurrency=1", "--loglevel=warning")
    with start(tmp_path, cluster, *worker, **queue) as process:
        try:
            assert run(tmp_path, cluster, "-c", send, **queue) == "exported for eve"
            cluster.revoke(user_id="eve")
            assert run(tmp_path, cluster, "-c", send, **queue) == "logged out"
        finally:
            process.terminate()
