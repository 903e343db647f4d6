#!/usr/bin/env bash
# WsgiDAV 4.4.1 and 4.5.0: a minor release changes the entity tag in a PROPFIND listing.
#
# Expected: the property getetag has the same form in both releases.
#
# Seen: 4.4.1 lists the tag without quotes, although its ETag header has them. 4.5.0 lists it with quotes, like the
# header. A client that adds quotes to the listed value for If-Match therefore needs a change for 4.5.0.
set -euo pipefail

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
mkdir "$folder/share"
echo order >"$folder/share/file.txt"

cat >"$folder/tags.py" <<'PYTHON'
import io
import sys
from wsgiref.util import setup_testing_defaults
from xml.etree import ElementTree

from wsgidav.wsgidav_app import WsgiDAVApp

app = WsgiDAVApp({"provider_mapping": {"/": sys.argv[1]}, "simple_dc": {"user_mapping": {"*": True}}, "verbose": 0})


def request(method):
    environment = {"REQUEST_METHOD": method, "SCRIPT_NAME": "", "PATH_INFO": "/file.txt", "wsgi.input": io.BytesIO()}
    environment["HTTP_DEPTH"] = "0"
    setup_testing_defaults(environment)
    headers = {}
    body = b"".join(app(environment, lambda status, given, error=None: headers.update(given)))
    return headers, body


header = request("GET")[0]["ETag"]
listed = ElementTree.fromstring(request("PROPFIND")[1]).findtext(".//{DAV:}getetag")
assert listed.strip('"') == header.strip('"')
print("header", "quoted" if header[0] == '"' else "bare", "- listing", "quoted" if listed[0] == '"' else "bare")
PYTHON

python3 -m venv "$folder/venv"
for case in '4.4.1 bare' '4.5.0 quoted'; do
  read -r version expected <<<"$case"
  "$folder/venv/bin/pip" install -qq "wsgidav==$version"
  seen=$("$folder/venv/bin/python" "$folder/tags.py" "$folder/share")
  echo "WsgiDAV $version: $seen"
  [ "$seen" = "header quoted - listing $expected" ] || { echo "this has changed" >&2; exit 1; }
done
