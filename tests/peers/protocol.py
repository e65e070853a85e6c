"""A minimal Kafka client for tests that need exact control over requests.

Messages are dictionaries with Kafka's field names. They are encoded from the JSON schemas in the kafka-clients jar, so
this client shares no code with pillion. A field that a request leaves out gets the schema's default.
"""

import base64
import functools
import glob
import hashlib
import hmac
import io
import json
import os
import re
import socket
import struct
import subprocess
import time
import zipfile
from pathlib import Path

NUMBERS = {"int8": ">b", "int16": ">h", "uint16": ">H", "int32": ">i", "int64": ">q", "float64": ">d", "bool": ">?"}
EMPTY = {"string": "", "bytes": b"", "records": None, "uuid": bytes(16)}


@functools.cache
def schemas():
    """Returns the schemas of all messages, by name."""
    if home := os.environ.get("KAFKA_HOME"):
        libs = f"{home}/libs"
    elif classpath := os.environ.get("KAFKA_CLASSPATH"):
        libs = classpath.removesuffix("/*")
    else:
        libs = subprocess.check_output([Path(__file__).parent / "fetch.sh", "kafka"], text=True).strip() + "/libs"
    with zipfile.ZipFile(glob.glob(f"{libs}/kafka-clients-*.jar")[0]) as jar:
        texts = [jar.read(name).decode() for name in jar.namelist() if re.fullmatch(r"common/message/.*\.json", name)]
    parsed = [json.loads(re.sub(r"(?m)^\s*//.*$", "", text)) for text in texts]
    return {schema["name"]: schema for schema in parsed}


@functools.cache
def versions(text):
    """Parses a schema's version range, such as `3+` or `0-4`."""
    if text == "none":
        return range(0)
    first, _, last = text.rstrip("+").partition("-")
    return range(int(first), 2**15 if text.endswith("+") else int(last or first) + 1)


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def read_varint(source):
    byte = source.read(1)[0]
    return byte if byte < 128 else byte & 127 | read_varint(source) << 7


class Codec:
    """Encodes and decodes one version of one message. Tagged fields are never sent, and are skipped when received."""

    def __init__(self, name, version):
        self.schema, self.version = schemas()[name], version
        self.flexible = version in versions(self.schema["flexibleVersions"])
        self.structs = {common["name"]: common["fields"] for common in self.schema.get("commonStructs", [])}

    def _present(self, fields):
        return [field for field in fields if self.version in versions(field["versions"]) and "tag" not in field]

    def _nullable(self, field):
        return self.version in versions(field.get("nullableVersions", "none"))

    def _default(self, field):
        kind, default = field["type"], field.get("default")
        if default == "null" and self._nullable(field):
            return None
        if kind == "bool":
            return str(default).lower() == "true"
        if kind in NUMBERS:
            return int(str(default or 0), 0)
        return [] if kind.startswith("[]") else EMPTY.get(kind, {})

    def encode(self, message, fields=None):
        fields = self.schema["fields"] if fields is None else fields
        if unknown := set(message) - {field["name"] for field in fields}:
            raise KeyError(f"{self.schema['name']} has no field {unknown}")
        values = [(field, message.get(field["name"], self._default(field))) for field in self._present(fields)]
        return b"".join(self._encode(field, field["type"], value) for field, value in values) + bytes(self.flexible)

    def _encode(self, field, kind, value):
        if kind in NUMBERS:
            return struct.pack(NUMBERS[kind], value)
        if kind == "uuid":
            return value
        if kind not in EMPTY and not kind.startswith("[]"):
            if value is None:
                return b"\xff"
            marker = b"\x01" if kind == field["type"] and self._nullable(field) else b""
            return marker + self.encode(value, field.get("fields") or self.structs[kind])
        value = value.encode() if isinstance(value, str) else value
        length = -1 if value is None else len(value)
        prefix = varint(length + 1) if self.flexible else struct.pack(">h" if kind == "string" else ">i", length)
        if kind.startswith("[]"):
            return prefix + b"".join(self._encode(field, kind[2:], item) for item in value or [])
        return prefix + (value or b"")

    def decode(self, source, fields=None):
        fields = self._present(self.schema["fields"] if fields is None else fields)
        message = {field["name"]: self._decode(source, field, field["type"]) for field in fields}
        self.skip_tags(source)
        return message

    def skip_tags(self, source):
        for _ in range(read_varint(source) if self.flexible else 0):
            read_varint(source)
            source.read(read_varint(source))

    def _decode(self, source, field, kind):
        if kind in NUMBERS:
            return struct.unpack(NUMBERS[kind], source.read(struct.calcsize(NUMBERS[kind])))[0]
        if kind == "uuid":
            return source.read(16)
        if kind not in EMPTY and not kind.startswith("[]"):
            if kind == field["type"] and self._nullable(field) and source.read(1) == b"\xff":
                return None
            return self.decode(source, field.get("fields") or self.structs[kind])
        if self.flexible:
            length = read_varint(source) - 1
        else:
            length = self._decode(source, field, "int16" if kind == "string" else "int32")
        if length < 0:
            return None
        if kind.startswith("[]"):
            return [self._decode(source, field, kind[2:]) for _ in range(length)]
        return source.read(length).decode() if kind == "string" else source.read(length)


class Connection:
    """One connection to a broker on the loopback interface. `tls` is an `ssl.SSLContext`."""

    def __init__(self, port, tls=None, client_id="test", seconds=60):
        self.socket = socket.create_connection(("127.0.0.1", port), seconds)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname="localhost")
        self.input = self.socket.makefile("rb")
        self.client_id, self.correlation_id = client_id.encode(), 0

    def close(self):
        self.input.close()
        self.socket.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def send(self, api, version, /, **request):
        codec = Codec(f"{api}Request", version)
        self.correlation_id += 1
        header = struct.pack(">hhih", codec.schema["apiKey"], version, self.correlation_id, len(self.client_id))
        self.send_frame(header + self.client_id + bytes(codec.flexible) + codec.encode(request))

    def receive(self, api, version):
        codec, source = Codec(f"{api}Response", version), io.BytesIO(self.receive_frame()[4:])
        if api != "ApiVersions":
            codec.skip_tags(source)
        return codec.decode(source)

    def call(self, api, version, /, **request):
        self.send(api, version, **request)
        return self.receive(api, version)

    def send_frame(self, frame):
        self.socket.sendall(struct.pack(">i", len(frame)) + frame)

    def receive_frame(self):
        size = self.input.read(4)
        if len(size) < 4:
            raise ConnectionError("the broker closed the connection")
        return self.input.read(int.from_bytes(size, "big"))

    def log_in(self, user, password, mechanism="PLAIN"):
        """Authenticates with PLAIN or SCRAM, and returns the last response."""
        response = self.call("SaslHandshake", 1, Mechanism=mechanism)
        if response["ErrorCode"]:
            return response
        if mechanism == "PLAIN":
            return self.call("SaslAuthenticate", 2, AuthBytes=f"\0{user}\0{password}")
        first = f"n={user},r={os.urandom(12).hex()}"
        response = self.call("SaslAuthenticate", 2, AuthBytes=f"n,,{first}")
        if response["ErrorCode"]:
            return response
        challenge, digest = response["AuthBytes"].decode(), f"sha{mechanism[-3:]}"
        parts = dict(part.split("=", 1) for part in challenge.split(","))
        salted = hashlib.pbkdf2_hmac(digest, password.encode(), base64.b64decode(parts["s"]), int(parts["i"]))
        key, final = hmac.digest(salted, b"Client Key", digest), f"c=biws,r={parts['r']}"
        signature = hmac.digest(hashlib.new(digest, key).digest(), f"{first},{challenge},{final}".encode(), digest)
        proof = base64.b64encode(bytes(a ^ b for a, b in zip(key, signature))).decode()
        return self.call("SaslAuthenticate", 2, AuthBytes=f"{final},p={proof}")


def scram_credential(user, password, mechanism="SCRAM-SHA-256"):
    """Returns an upsertion for AlterUserScramCredentials."""
    salt = os.urandom(16)
    salted = hashlib.pbkdf2_hmac(f"sha{mechanism[-3:]}", password.encode(), salt, 4096)
    number = {"SCRAM-SHA-256": 1, "SCRAM-SHA-512": 2}[mechanism]
    return {"Name": user, "Mechanism": number, "Iterations": 4096, "Salt": salt, "SaltedPassword": salted}


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def batch(values, producer=(-1, -1), transactional=False):
    """Returns an uncompressed record batch. `producer` is an id and an epoch; its sequence starts at 0."""
    records = b""
    for index, value in enumerate(values):
        record = b"\0\0" + varint(2 * index) + b"\x01" + varint(2 * len(value)) + value + b"\0"
        records += varint(2 * len(record)) + record
    now, sequence = int(time.time() * 1000), -1 if producer[0] < 0 else 0
    body = struct.pack(">hiqqqhii", 16 * transactional, len(values) - 1, now, now, *producer, sequence, len(values))
    body += records
    return struct.pack(">qiibI", 0, len(body) + 9, -1, 2, crc32c(body)) + body


def errors(response):
    """Returns the error codes anywhere in a response."""
    codes = set()
    for name, value in response.items():
        if name.endswith("ErrorCode") and value:
            codes.add(value)
        for item in value if isinstance(value, list) else [value]:
            if isinstance(item, dict):
                codes |= errors(item)
    return codes
