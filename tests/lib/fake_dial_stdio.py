"""``docker system dial-stdio`` of fake_docker.sh. The file ``raw`` is the next response, and the last."""

import json
import sys
from pathlib import Path


def serve(folder, engine):
    if not (folder / f"info.{engine}").exists():
        sys.exit(f"cannot connect to {engine}")
    for line in sys.stdin:
        method, target, _ = line.split()
        while next(sys.stdin).strip():
            pass
        with (folder / "calls").open("a") as calls:
            print(method, target, file=calls)
        if (raw := folder / "raw").exists():
            sys.stdout.buffer.write(raw.read_bytes())
            raw.unlink()
            return
        body = "[]" if method == "DELETE" else (folder / "inspect").read_text()
        if target == "/info":
            release, state = (folder / f"info.{engine}").read_text().split()
            body = json.dumps({"ServerVersion": release, "Swarm": {"LocalNodeState": state}})
        print(f"HTTP/1.1 200 OK\r\nContent-Length: {len(body)}\r\n\r\n{body}", end="", flush=True)


if __name__ == "__main__":
    serve(Path(sys.argv[1]), sys.argv[2])
