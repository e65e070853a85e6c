"""The timeline in the console and on the command line, exact and continued searches, and tables' changes."""

import asyncio
import http.server
import json
import re
import subprocess
import threading
import urllib.parse
import urllib.request

from checks import sound
from chromium import PATIENCE, until
from page import pages
from subscription_checks import HOSTILE, database

from pillion import Pillion

TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
ROWS = "[aria-label=Records] tbody tr"


def api(pillion, path, **parameters):
    with urllib.request.urlopen(
        f"{pillion.url}/api/{path}?{urllib.parse.urlencode(parameters)}", timeout=PATIENCE
    ) as response:
        return json.load(response)


def events(pillion, term):
    return api(pillion, "timeline", q=term)["events"]


def states(found):
    return [(one["kind"], one["eventType"], {it["name"]: it["state"] for it in one["consumers"]}) for one in found]


async def check_timeline_tells_an_orders_story(browser, program, pictures):
    async with Pillion(program, "dev", "--set", "on.error=dead-letter") as pillion:
        sql, url = await database(pillion), await pillion.find("out", r"^PostgreSQL\s+(\S+)")
        for kind, key, name in [
            ("order", 42, "Placed"),
            ("payment", 42, "Charged"),
            ("order", 42, "Paid"),
            ("order", 42, "Shipped"),
            ("Order Line", 42, "Added"),
            ("other", 142, "Placed"),
        ]:
            context = f"traceparent=00-{TRACE}-00f067aa0ba902b7-01" if name in ("Charged", "Paid") else ""
            sql(f"""insert into outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
                    values (gen_random_uuid(), '{kind}', '{key}', '{name}', '{{"note": "{HOSTILE}"}}', '{context}')""")
        await until("the delivery", lambda: sql("select count(*) from received_events") == "5")
        sql("""delete from received_events where type = 'Placed';
               select received_events_fail(seq, 'card declined') from received_events where type = 'Paid';
               insert into scheduled_events (id, aggregatetype, aggregateid, type, deliver_at)
               values (gen_random_uuid(), 'order', '42', 'Expired', now() + '1 day')""")
        pillion.run("consume", "outbox.event.order", "--group", "billing", "--count", "1")
        found = events(pillion, "42")
        # A row and its dead letter can have the same time, so their order varies.
        assert states([one for one in found if one["kind"] == "outbox"]) == [("outbox", "Added", {})]
        assert states([one for one in found if one["kind"] != "outbox"]) == [
            ("record", "Placed", {"billing": "passed", "dev": "passed"}),
            ("record", "Charged", {"dev": "pending"}),
            ("record", "Paid", {"billing": "waiting", "dev": "failing"}),
            ("record", "Shipped", {"billing": "waiting", "dev": "blocked"}),
            ("dead-letter", "Added", {}),
            ("scheduled", "Expired", {}),
        ], api(pillion, "timeline", q="42")
        printed = pillion.run("timeline", "42", "--postgres", url, "--console", pillion.url, "--json")
        assert json.loads(printed)["events"] == found
        assert events(pillion, TRACE.upper()) == found[1:3]
        for event_id in {one["id"] for one in found}:
            assert events(pillion, event_id) == [one for one in found if one["id"] == event_id]
        assert api(pillion, "timeline", q="4'\\")["notes"] == []
        text = pillion.run("timeline", "42")
        assert "[dead letter, open]" in text and "add --config FILE or --postgres URL" in text, text
        for page in pages(browser, pillion.url, pictures):
            await page.open("topics")
            await page.fill("#lookup input", " 42 ")
            await browser.evaluate("document.querySelector('#lookup').requestSubmit()")
            await page.shows("card declined", ".story")
            await page.fits("timeline")
            await sound(browser, pillion.url)
            await page.click(TRACE)
            await page.has(2, ".story li")
        letter = next(one for one in found if one["kind"] == "dead-letter")
        pillion.run("dead-letter", "dismiss", f"{letter['partition']}:{letter['offset']}")
        assert {one["state"] for one in events(pillion, letter["id"])} == {"dismissed", None}
        pillion.run("topic", "delete", "outbox.event.other")
        assert states(events(pillion, "142")) == [("outbox", "Placed", {})]


async def check_timeline_finds_any_spelling_partition_and_share_group(browser, program, pictures):
    async with Pillion(program) as pillion:
        pillion.run("topic", "create", "spread", "--partitions", "6")
        keys = [
            "42",
            '"42"',
            '{"id": 42}',
            '{"schema":{"type":"struct"},"payload":{"id":"42"}}',
            "\0\0\0*",
            '{"a":7,"b":42}',
        ]
        for partition, key in enumerate(keys):
            pillion.run("produce", "spread", "-p", str(partition), "-K", "|", "--raw", given=f"{key}|x\n420|x\n")
        assert [one["partition"] for one in events(pillion, "42")] == [0, 1, 2, 3, 4]
        assert [one["partition"] for one in events(pillion, "7,42")] == [5]
        pillion.run("topic", "create", "jobs")
        pillion.run("topic", "create", "dlq.jobs", "--config", "errors.deadletterqueue.group.enable=true")
        pillion.run(
            "group",
            "config",
            "workers",
            "--set",
            "share.auto.offset.reset=earliest",
            "--set",
            "errors.deadletterqueue.topic.name=dlq.jobs",
        )
        pillion.run("produce", "jobs", "-k", "job", given="x\n")
        pillion.run("consume", "jobs", "--share-group", "workers", "--count", "1", "--ack", "reject")
        await until("the letter, which has no key", lambda: len(events(pillion, "job")) == 2)
        assert states(events(pillion, "job")) == [
            ("record", None, {"workers": "dead-lettered"}),
            ("dead-letter", None, {}),
        ]
        pillion.run("produce", "spread", "-k", "job", given="x\n" * 3000)
        found = api(pillion, "timeline", q="job")
        assert (found["omitted"], len(found["events"])) == (2801, 200), found["notes"]
        printed = pillion.run("timeline", "job", "--limit", "3000")
        older = pillion.run("timeline", "job", re.search(r"--resume=\S+", printed).group())
        assert "Found 2 events" in older and "share group workers: dead-lettered" in older, older
        for page in pages(browser, pillion.url, pictures):
            await page.open("timeline/job")
            await page.shows("Older ones: 2801", ".notice")
            await page.fits("timeline-paged")
            await page.click("Next")
            await page.shows("Older ones: 2601", ".notice")


async def check_timeline_key_search_is_exact_and_continues(browser, program, pictures):
    async with Pillion(program) as pillion:
        for topic in ["orders", "unordered"]:
            pillion.run("topic", "create", topic, "--partitions", "3")
        pillion.run("produce", "orders", "-K", ":", given="".join(f"{key}:x\n" for key in range(15_000)))
        lines = [
            json.dumps({"key": str(key), "value": "x", "timestamp": 1_700_000_000_000 + key * 37 % 100})
            for key in range(100)
        ]
        pillion.run("produce", "unordered", "--json", given="\n".join(lines))
        for start in ["latest", "earliest"]:
            parameters, keys = {"topic": "unordered", "limit": 7, "from": start}, set()
            while parameters.get("resume", "") is not None:
                found = api(pillion, "messages", **parameters)
                assert found["resume"] != parameters.get("resume")
                keys |= {record["plainKey"] for record in found["records"]}
                parameters["resume"] = found["resume"]
            assert len(keys) == 100, start
        for page in pages(browser, pillion.url, pictures):
            await page.open("topic/orders/messages")
            await page.click("Next")
            await page.shows("51 to 100")
            await page.fill("[name=key]", "42")
            await page.has(1, ROWS)
            assert await page.texts("td.narrow") == ["42"]
            await page.open("topic/orders/messages?partition=1&from=offset&offset=7")
            await page.click("Next")
            await page.shows("51 to 100")
            assert await page.texts(f"{ROWS} a") == [str(offset) for offset in range(57, 107)]


class Registry(http.server.BaseHTTPRequestHandler):
    """A schema registry for the user `a` with the password `b`."""

    def do_POST(self):
        self.server.schemas.append(json.loads(self.rfile.read(int(self.headers["content-length"]))))
        self.respond({"id": len(self.server.schemas)})

    def do_GET(self):
        if self.headers["authorization"] != "Basic YTpi" or not self.server.schemas:
            return self.send_error(401)
        return self.respond(self.server.schemas[int(self.path.split("/")[-1]) - 1])

    def respond(self, document):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(document).encode())

    def log_message(self, *_):
        pass


async def check_timeline_and_messages_show_a_tables_changes(browser, program, pictures):
    with http.server.HTTPServer(("127.0.0.1", 0), Registry) as registry:
        registry.schemas = []
        threading.Thread(target=registry.serve_forever, daemon=True).start()
        avro = [
            "key.format=avro",
            "value.format=avro",
            f"schema.registry.url=http://a:b@127.0.0.1:{registry.server_port}",
        ]
        try:
            for settings in [
                [],
                ["key.schemas.enable=false", "value.schemas.enable=false", "decimal.format=numeric"],
                avro,
            ]:
                async with Pillion(
                    program, "dev", "--capture=tables", "--table=public.orders", *(f"--set={one}" for one in settings)
                ) as pillion:
                    await show_changes(browser, pillion, pictures)
                    if settings is avro:
                        registry.schemas.clear()
                        assert "Avro keys were not compared" in str(api(pillion, "timeline", q="42")["notes"])
        finally:
            registry.shutdown()
    # The page keeps probing each pillion while the next one starts.
    browser.expect("ERR_CONNECTION_REFUSED")


async def show_changes(browser, pillion, pictures):
    # The connector is not ready before its table exists.
    table = """create table orders (id int primary key, status text, total numeric(8, 2), tags text[], big bigint);
           alter table orders replica identity full;
           insert into orders values (42, 'new', -0.05, '{a,b}', 9007199254740993), (142, 'new', 1, null, 1)"""
    await asyncio.to_thread(
        subprocess.run,
        ["psql", await pillion.find("out", r"^PostgreSQL\s+(\S+)"), "-Xqc", table],
        check=True,
        timeout=PATIENCE,
    )
    sql = await database(pillion)
    await until("the row", lambda: events(pillion, "42"))
    sql("update orders set status = 'paid', total = 19.99 where id = 42; delete from orders where id = 42")
    await until("the delete", lambda: "delete" in str(states(events(pillion, "42"))))
    first = events(pillion, "42")[0]
    assert first["summary"] == 'id: 42, status: "new", total: -0.05, tags: ["a","b"], big: 9007199254740993', first
    for page in pages(browser, pillion.url, pictures):
        await page.open(f"topic/{first['source']}/messages?key=42&exact=true")
        await page.click("update", ROWS)
        await page.shows("-0.05 → 19.99", ".change")
        assert await page.texts(".change dt") == ["Operation", "status", "total"]
        assert set(await page.texts("td.narrow")) == {"42"}
        await page.fits("table-changes")
