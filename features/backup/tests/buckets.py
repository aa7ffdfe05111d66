"""Tests the differences between services, their options, and all sources of credentials. `s3` runs this file."""

import json
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

from program import Program, require_isolation, wait
from services import Answer, Request, Services, refusal

KEYS = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
CHECKSUM, CONDITION = "x-amz-checksum-sha256", "if-none-match"


def on(services: Services, folder: str = "etcd") -> Program:
    return Program(f"s3://b/{folder}", KEYS | {"AWS_ENDPOINT_URL": services.url})


def openssl(program: Program, arguments: str) -> None:
    subprocess.run(["openssl", *arguments.split()], cwd=program.folder, check=True, capture_output=True)


def certify(services: Services, program: Program, names: str) -> None:
    """Gives the services a certificate for these names, which the program trusts."""
    extensions = f"-addext subjectAltName={names} -addext basicConstraints=CA:FALSE"
    openssl(program, f"req -x509 -newkey ed25519 -nodes -keyout key.pem -out cert.pem -subj /CN=s3 {extensions}")
    services.tls.load_cert_chain(program.folder / "cert.pem", program.folder / "key.pem")
    program.environment["SSL_CERT_FILE"] = "cert.pem"


def test_services_get_the_writes_that_they_accept() -> None:
    # Object Lock; no conditions; no checksums; neither of them.
    cases: list[tuple[set[str], dict[str, int]]] = [
        ({CHECKSUM}, {}),
        ({CHECKSUM}, {CONDITION: 501}),
        (set(), {CHECKSUM: 400}),
        (set(), {CHECKSUM: 501, CONDITION: 400}),
    ]
    for needed, refused in cases:

        def rule(request: Request, needed: set[str] = needed, refused: dict[str, int] = refused) -> Answer | None:
            if request.method != "PUT":
                return None
            if not needed <= request.headers.keys():
                return refusal(400, "InvalidRequest")
            return next(
                (refusal(code, "NotImplemented") for name, code in refused.items() if name in request.headers), None
            )

        services = Services(rule)
        program = on(services)
        with program.member():
            program.archive_a_write()
        writes = [request for request in services.requests if request.method == "PUT"]
        assert sum(rule(write) is not None for write in writes) <= 3, "the member remembers the form"
        assert (CONDITION in writes[-1].headers) == (CONDITION not in refused), refused


def test_a_conflict_or_a_passing_refusal_loses_nothing() -> None:
    answers: list[Answer] = []
    services = Services(lambda request: answers.pop() if answers and request.method == "PUT" else None)
    program = on(services)
    with program.member():
        program.archive_a_write()
        answers += [refusal(409, "ConditionalRequestConflict")] * 6 + [refusal(400, "RequestTimeout")] * 3
        program.archive_a_write()
        wait("the last refusal", lambda: not answers)
        program.archive_a_write()
    assert all(CONDITION in request.headers for request in services.requests if request.method == "PUT")


def test_folders_with_any_name_are_found() -> None:
    services = Services()
    program = on(services, "z\u00fcrich//team~a 100%/")
    with program.member():
        revision = program.archive_a_write()
    literal, escaped = "z\u00fcrich/team~a 100%/", "z%C3%BCrich/team%7Ea 100%25/"
    assert all(key.startswith(literal) for key in services.objects)
    # Format 1 has escapes in such folders. A member continues there.
    services.objects = {key.replace(literal, escaped): content for key, content in services.objects.items()}
    assert program.has(revision)
    with program.member():
        program.archive_a_write()
    assert all(key.startswith(escaped) for key in services.objects)


def test_files_change_while_the_member_runs() -> None:
    valid = ["first"]
    services = Services(
        lambda request: None if request.headers["x-amz-security-token"] in valid else refusal(400, "Expired")
    )
    # The endpoint is only in the environment.
    program = Program("s3://b", {"AWS_ENDPOINT_URL": services.url})
    program.files = ["credentials-file=credentials", "key-file=keys"]
    lines = "".join(f'export {name}="{value}"\n' for name, value in KEYS.items())
    program.write("credentials", f"{lines}AWS_SESSION_TOKEN=first")
    program.write("keys", "0a" * 32)
    with program.member():
        program.archive_a_write()
        program.write("credentials", f"{lines}AWS_ENDPOINT_URL=http://127.0.0.1:1")
        program.put()
        wait("a warning", lambda: "another endpoint or account needs a restart" in program.log())
        program.write("credentials", f"{lines}AWS_SESSION_TOKEN=second")
        program.write("keys", f"{'0b' * 32}\n{'0a' * 32}")
        valid[0] = "second"
        program.archive_a_write()
    for key in "0a", "0b":
        program.write("keys", key * 32)
        is_valid, text = program.util("backup", "verify")
        assert not is_valid and "which the key file lacks" in text, text


def test_options_and_proxies_reach_the_service() -> None:
    services = Services()
    options = {"AWS_VIRTUAL_HOSTED_STYLE_REQUEST": "true", "AWS_SSE_KMS_KEY_ID": "alias/etcd"}
    options |= {"AWS_ENDPOINT_URL": "https://s3.test", "HTTPS_PROXY": f"http://u:p@{services.address}"}
    program = Program("s3://b/etcd", KEYS | options)
    certify(services, program, "DNS:b.s3.test")
    with program.member():
        revision = program.archive_a_write()
    for write in (request for request in services.requests if request.method == "PUT"):
        assert write.host == "b.s3.test" and write.path.startswith("/etcd/"), write
        assert write.headers["x-amz-server-side-encryption"] == "aws:kms", write
        assert write.headers["x-amz-server-side-encryption-aws-kms-key-id"] == "alias/etcd", write
        assert "proxy-authorization" not in write.headers, write
    program.environment["HTTPS_PROXY"] = f"http://u:wrong@{services.address}"
    _, text = program.util("backup", "list")
    assert f"through the proxy {services.address}: it answers 407" in text and "wrong" not in text, text
    program.environment |= {"AWS_ENDPOINT_URL": "http://s3.test", "http_proxy": services.address}
    assert program.has(revision)


def test_identities_are_used_only_on_request() -> None:
    services = Services()
    url = services.url
    web = {"AWS_WEB_IDENTITY_TOKEN_FILE": "token", "AWS_ROLE_ARN": "arn"}
    web["AWS_ENDPOINT_URL_STS"] = f"https://{services.address}"
    agent = {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{url}/agent", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": "token"}
    entra = {"AZURE_FEDERATED_TOKEN_FILE": "token", "AZURE_CLIENT_ID": "client", "AZURE_TENANT_ID": "tenant"}
    places = {
        "AWS_ENDPOINT_URL": url,
        "AWS_EC2_METADATA_SERVICE_ENDPOINT": url,
        "GOOGLE_BASE_URL": url,
        "GCE_METADATA_HOST": services.address,
        "GCE_METADATA_IP": services.address,
        "AZURE_STORAGE_ACCOUNT_NAME": "account",
        "AZURE_STORAGE_ENDPOINT": url,
        "AZURE_AUTHORITY_HOST": f"{url}/",
        "IDENTITY_ENDPOINT": f"{url}/msi",
    }
    for scheme, identity, variables, token in [
        ("s3", "pod", web, "sts"),
        ("s3", "pod", agent, "agent"),
        ("s3", "machine", web, "ec2"),
        ("gs", "pod", {}, "Bearer gce"),
        ("gs", "machine", {}, "Bearer gce"),
        ("az", "pod", entra, "Bearer entra"),
        ("az", "machine", {}, "Bearer msi"),
    ]:
        services.requests.clear()
        program = Program(f"{scheme}://b/etcd", places | variables)
        program.write("token", "of-pod")
        certify(services, program, "IP:127.0.0.1")
        is_done, text = program.util("backup", "list")
        assert not is_done and "needs credentials" in text and not services.requests, text
        program.environment["STANCHION_IDENTITY"] = identity
        _, text = program.util("backup", "list")
        headers = services.requests[-1].headers if services.requests else {}
        assert headers.get("x-amz-security-token" if scheme == "s3" else "authorization") == token, (token, text)

    # The metadata service needs no proxy. Its invalid answer is an error.
    services.requests.clear()
    program = Program("s3://b", places | {"STANCHION_IDENTITY": "machine", "HTTP_PROXY": url})
    program.environment["AWS_ENDPOINT_URL"] = "http://s3.test"
    program.util("backup", "list")
    assert {(request.host, request.is_proxied) for request in services.requests} == {
        (services.address, False),
        ("s3.test", True),
    }
    services.rule = lambda request: (200, "two\nroles") if request.path.endswith("credentials/") else None
    _, text = program.util("backup", "list")
    assert "the credentials do not fit into a request" in text and "panicked" not in text, text


def test_a_region_of_china_has_its_own_endpoints() -> None:
    services = Services()
    hosts = [f"{service}.cn-north-1.amazonaws.com.cn" for service in ("sts", "s3")]
    variables = {"STANCHION_IDENTITY": "pod", "AWS_WEB_IDENTITY_TOKEN_FILE": "token", "AWS_ROLE_ARN": "arn"}
    program = Program("s3://b", variables | {"AWS_REGION": "cn-north-1", "HTTPS_PROXY": f"u:p@{services.address}"})
    program.write("token", "of-pod")
    certify(services, program, ",".join(f"DNS:{host}" for host in hosts))
    _, text = program.util("backup", "list")
    assert list(dict.fromkeys(request.host for request in services.requests)) == hosts, text

    services.requests.clear()
    program.environment["AWS_ENDPOINT_URL_STS"] = services.url
    _, text = program.util("backup", "list")
    assert "AWS_ENDPOINT_URL_STS must be a URL with https" in text and not services.requests, text


def test_the_file_of_a_google_account_replaces_the_metadata_server() -> None:
    services = Services()
    places = {"GOOGLE_BASE_URL": services.url, "GCE_METADATA_HOST": services.address}
    places |= {"GCE_METADATA_IP": services.address, "GOOGLE_APPLICATION_CREDENTIALS": "account.json"}
    program = Program("gs://b", places)
    assert "account.json" in program.util("backup", "list")[1]
    openssl(program, "genpkey -algorithm RSA -out key.pem")
    account = {"type": "service_account", "private_key_id": "1", "client_email": "a@b.test"}
    program.write("account.json", json.dumps(account | {"private_key": (program.folder / "key.pem").read_text()}))
    for identity in ("", "pod", "machine"):
        services.requests.clear()
        program.environment["STANCHION_IDENTITY"] = identity
        _, text = program.util("backup", "list")
        # The account signs its own token, whose JSON begins with these characters in base64.
        assert {request.headers.get("authorization", "")[:10] for request in services.requests} == {"Bearer eyJ"}, text


def test_a_silent_metadata_service_is_given_up_soon() -> None:
    # The kernel ignores further connections while the queue of this socket is full.
    with socket.create_server(("127.0.0.1", 0), backlog=0) as silent, socket.create_connection(silent.getsockname()):
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        variables = {"STANCHION_IDENTITY": "machine", "AWS_EC2_METADATA_SERVICE_ENDPOINT": url, "AWS_ENDPOINT_URL": url}
        _, text = Program("s3://b", variables).util("backup", "list")
    assert "no connection within 1s" in text, text


def test_a_metadata_service_that_only_accepts_is_named() -> None:
    # A container on EC2 sees this if the hop limit is 1.
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        variables = {"STANCHION_IDENTITY": "machine", "AWS_EC2_METADATA_SERVICE_ENDPOINT": url, "AWS_ENDPOINT_URL": url}
        _, text = Program("s3://b", variables).util("backup", "list")
    assert "/latest/api/token" in text and "hop limit" in text, text


def test_a_wrong_service_or_file_gets_one_line_with_a_remedy() -> None:
    answers: list[Answer] = []
    program = on(Services(lambda _: answers[-1]))
    for answer, remedy in [
        ((200, "<!DOCTYPE html>\n<html><body>Console</body></html>"), "not its console"),
        (refusal(403, "SignatureDoesNotMatch"), "check AWS_SECRET_ACCESS_KEY"),
        ((404, "<Code>NoSuchBucket</Code>" + "\nmore" * 10000), "create the bucket"),
    ]:
        answers.append(answer)
        is_done, text = program.util("backup", "list")
        assert not is_done and remedy in text and text.count("\n") == 1 and len(text) < 1200, text
    program.files = ["credentials-file=credentials"]
    (program.folder / "credentials").write_text("AWS_ACCESS_KEY_ID=\xe9", encoding="latin-1")
    assert "byte 0xe9 is not UTF-8" in program.util("backup", "list")[1]


def main() -> None:
    require_isolation()
    tests = {name: test for name, test in globals().items() if name.startswith("test_")}
    with ThreadPoolExecutor(len(tests)) as pool:
        running = {name: pool.submit(test) for name, test in tests.items()}
    for name, test in running.items():
        print(f"buckets: {name}: {repr(test.exception()) if test.exception() else 'ok'}")
    sys.exit(any(test.exception() for test in running.values()))


if __name__ == "__main__":
    main()
