"""Backs up a member to Azurite, prunes the archive and restores it. `azure` runs this file."""

import base64
import hashlib
import hmac
import http.client
import os
import subprocess
import sys
from email.utils import formatdate

from program import Program, require_isolation, wait

ACCOUNT, KEY, PORT = "account", base64.b64encode(b"the key of the account").decode(), 10000


def create_container() -> bool:
    """Sends a request with the signature of a shared key."""
    headers = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
    signed = "PUT" + "\n" * 12 + "".join(f"{name}:{value}\n" for name, value in headers.items())
    signed += f"/{ACCOUNT}/{ACCOUNT}/archive\nrestype:container"
    signature = base64.b64encode(hmac.digest(base64.b64decode(KEY), signed.encode(), hashlib.sha256)).decode()
    headers["Authorization"] = f"SharedKey {ACCOUNT}:{signature}"
    connection = http.client.HTTPConnection("127.0.0.1", PORT, timeout=60)
    connection.request("PUT", f"/{ACCOUNT}/archive?restype=container", headers=headers)
    response = connection.getresponse()
    assert response.status == 201, response.read()
    return True


def main() -> None:
    require_isolation()
    variables = {
        "AZURE_STORAGE_ACCOUNT_NAME": ACCOUNT,
        "AZURE_STORAGE_ACCOUNT_KEY": KEY,
        "AZURE_STORAGE_ENDPOINT": f"http://127.0.0.1:{PORT}/{ACCOUNT}",
    }
    program = Program("az://archive/team~a/etcd", variables)
    command = [sys.argv[2], f"--blobPort={PORT}", "--inMemoryPersistence", "--disableTelemetry", "--silent"]
    azurite = subprocess.Popen(command, cwd=program.folder, env=os.environ | {"AZURITE_ACCOUNTS": f"{ACCOUNT}:{KEY}"})
    try:
        wait("Azurite", create_container)
        # The second run of the member continues the archive.
        for _ in range(2):
            with program.member():
                program.archive_a_write()
                revision = program.archive_a_write()
        for arguments in [
            "backup prune --retention=1s",
            "backup verify",
            f"restore --at={revision} --data-dir=restored",
        ]:
            is_done, text = program.util(*arguments.split())
            assert is_done, text
            print(f"azure: {arguments}: {text.strip() or 'ok'}")
    finally:
        azurite.kill()
        azurite.wait()


if __name__ == "__main__":
    main()
