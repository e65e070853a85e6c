"""A schema registry that accepts every schema, and a decoder for the records that refer to it."""

import io
import json
import struct
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Registry(ThreadingHTTPServer):
    """Implements the registration request of Confluent's API."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.schemas, self.lock = [], threading.Lock()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def decode(self, data):
        """Returns the subject, the schema and the value of a record in Confluent's framing."""
        subject, schema = self.schemas[int.from_bytes(data[1:5], "big") - 1]
        reader = Reader(data[5:], schema)
        payload = reader.value(schema)
        assert not reader.read(), f"a record of {subject} has trailing bytes"
        return {"subject": subject, "schema": schema, "payload": payload}


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with self.server.lock:
            self.server.schemas.append((self.path.split("/")[2], json.loads(request["schema"])))
            response = json.dumps({"id": len(self.server.schemas)}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(response)))
        self.end_headers()
        self.wfile.write(response)

    def log_message(self, *_):
        pass


class Reader(io.BytesIO):
    """Decodes Avro's binary encoding. Bytes become hexadecimal text, and floats their shortest text."""

    def __init__(self, data, schema):
        super().__init__(data)
        self.records = {}
        self.find_records(schema)

    def find_records(self, schema):
        if isinstance(schema, dict):
            if schema.get("type") == "record":
                self.records[schema["name"]] = schema
            schema = list(schema.values())
        if isinstance(schema, list):
            for part in schema:
                self.find_records(part)

    def long(self):
        number = shift = 0
        while True:
            (byte,) = self.read(1)
            number |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return (number >> 1) ^ -(number & 1)

    def blocks(self, item):
        items = []
        while count := self.long():
            if count < 0:
                self.long()
            items += [item() for _ in range(abs(count))]
        return items

    def value(self, schema):
        match schema:
            case [*branches]:
                return self.value(branches[self.long()])
            case {"type": "record", "fields": fields}:
                return {field["name"]: self.value(field["type"]) for field in fields}
            case {"type": "array", "items": items}:
                return self.blocks(lambda: self.value(items))
            case {"type": "map", "values": values}:
                return dict(self.blocks(lambda: (self.value("string"), self.value(values))))
            case {"type": kind}:
                return self.value(kind)
            case "null":
                return None
            case "boolean":
                return self.read(1) == b"\x01"
            case "int" | "long":
                return self.long()
            case "float":
                return repr(struct.unpack("<f", self.read(4))[0])
            case "double":
                return repr(struct.unpack("<d", self.read(8))[0])
            case "string":
                return self.read(self.long()).decode()
            case "bytes":
                return self.read(self.long()).hex()
        return self.value(self.records[schema.split(".")[-1]])
