"""Real web servers as tasks on loopback. Each closes its connections every ``REQUESTS_PER_WORKER`` requests.

They respond to /refuse with status 401 before they read the body. Any other path gets 200, and a line in the
file ``served``.
"""

import contextlib
import os
import signal
import socket
import subprocess
import sys
import threading

from tests.cluster import programs
from tests.cluster.network.lab import until

REQUESTS_PER_WORKER = 150
_PYTHON = """
served = open("served", "ab", buffering=0)

def wsgi(environ, start):
    if environ["PATH_INFO"] != "/refuse":
        environ["wsgi.input"].read()
        served.write(environ["PATH_INFO"].encode() + b"\\n")
    start("401 Unauthorized" if environ["PATH_INFO"] == "/refuse" else "200 OK", [("Content-Length", "2")])
    return [b"ok"]

async def asgi(scope, receive, send):
    if scope["type"] == "http":
        status = 401 if scope["path"] == "/refuse" else 200
        while status == 200 and (await receive()).get("more_body"):
            pass
        if status == 200:
            served.write(scope["raw_path"] + b"\\n")
        await send({"type": "http.response.start", "status": status, "headers": [(b"content-length", b"2")]})
        await send({"type": "http.response.body", "body": b"ok"})
"""
_NODE = """
let count = 0;
const server = require("http").createServer((request, response) => {
  if (request.url.startsWith("/refuse")) return response.writeHead(401, {"content-length": 2}).end("ok");
  request.resume().on("end", () => {
    require("fs").appendFileSync("served", request.url + "\\n");
    response.end("ok");
    if (++count % process.argv[2] == 0) setTimeout(() => server.closeIdleConnections());
  });
});
server.listen(process.argv[1], "127.0.0.1");
"""
_NGINX = """
daemon off; pid {folder}/pid; user root; events {{}}
http {{
  log_format path $uri; access_log {folder}/served path; client_max_body_size 0;
  client_body_temp_path {folder}/t; proxy_temp_path {folder}/t; fastcgi_temp_path {folder}/t;
  uwsgi_temp_path {folder}/t; scgi_temp_path {folder}/t;
  server {{ listen 127.0.0.1:{port}; location / {{ return 200 ok; }}
    location /refuse {{ access_log off; return 401 ok; }} }}
}}
"""
SERVERS = ("gunicorn", "uvicorn", "node", "nginx")


def _build_command(name, folder, port):
    (folder / "served").touch()
    (folder / "app.py").write_text(_PYTHON)
    (folder / "nginx.conf").write_text(_NGINX.format(folder=folder, port=port))
    if name == "node":
        return ["node", "-e", _NODE, str(port), str(REQUESTS_PER_WORKER)]
    if name == "nginx":
        return [*programs.build_command("nginx", "usr/sbin/nginx"), "-estderr", f"-c{folder}/nginx.conf"]
    library = programs.require("python-servers") / "usr/lib/python3/dist-packages"
    worker = {
        "gunicorn": ["--threads=4", "app:wsgi"],
        "uvicorn": ["--worker-class=uvicorn.workers.UvicornH11Worker", "app:asgi"],
    }[name]
    options = [f"--bind=127.0.0.1:{port}", "--workers=2", f"--max-requests={REQUESTS_PER_WORKER}"]
    return ["env", f"PYTHONPATH={library}", sys.executable, "-m", "gunicorn", *options, *worker]


def list_served(folder):
    return (folder / "served").read_text().splitlines()


def _is_listening(port):
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


@contextlib.contextmanager
def run_server(name, folder, port):
    command, stopped = _build_command(name, folder, port), threading.Event()
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    with subprocess.Popen(command, cwd=folder, start_new_session=True, **quiet) as process:

        def reload_often():
            last = 0
            while name == "nginx" and not stopped.wait(0.02):
                if (count := len(list_served(folder))) >= last + REQUESTS_PER_WORKER:
                    last = count
                    process.send_signal(signal.SIGHUP)

        reloads = threading.Thread(target=reload_often)
        try:
            until(lambda: _is_listening(port), name, 30)
            reloads.start()
            yield
        finally:
            stopped.set()
            os.killpg(process.pid, signal.SIGKILL)
