#!/usr/bin/env bash
# aiodocker 0.27.0: the context in ~/.docker takes precedence over DOCKER_HOST.
#
# Expected: DOCKER_HOST overrides the current context, as documented for the `docker` CLI.
#
# Seen: if config.json has a current context, aiodocker.Docker() connects to that engine and ignores DOCKER_HOST. A script
# can therefore reach a different engine than `docker` in the same shell.
# Workaround: Docker(url=os.environ["DOCKER_HOST"]).
#
# Both engines here are stubs that return their name from /version.
set -euo pipefail

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install -qq aiodocker==0.27.0

cat >"$folder/which.py" <<'PYTHON'
import asyncio
import hashlib
import json
import os
from pathlib import Path

import aiodocker
from aiohttp import web

home = Path(os.environ["HOME"])


async def engine(name):
    """A stand-in for an engine on a socket of its own."""
    async def version(request):
        return web.json_response({"ApiVersion": "1.43", "Version": name})

    app = web.Application()
    app.router.add_get("/version", version)
    app.router.add_get("/{api}/version", version)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.UnixSite(runner, str(home / f"{name}.sock")).start()
    return f"unix://{home}/{name}.sock"


async def asked():
    async with aiodocker.Docker() as docker:
        return (await docker.version())["Version"]


async def main():
    os.environ["DOCKER_HOST"] = await engine("of-docker-host")
    of_context = await engine("of-the-context")
    without = await asked()
    meta = home / ".docker" / "contexts" / "meta" / hashlib.sha256(b"work").hexdigest()
    meta.mkdir(parents=True)
    (home / ".docker" / "config.json").write_text(json.dumps({"currentContext": "work"}))
    endpoints = {"docker": {"Host": of_context, "SkipTLSVerify": False}}
    (meta / "meta.json").write_text(json.dumps({"Name": "work", "Metadata": {}, "Endpoints": endpoints}))
    with_context = await asked()
    print(f"without a context: {without}; with one: {with_context}")
    assert (without, with_context) == ("of-docker-host", "of-the-context"), "this has changed"


asyncio.run(main())
PYTHON
mkdir "$folder/home"
HOME="$folder/home" "$folder/venv/bin/python" "$folder/which.py"
