"""The trace view of `pillion dev`, with spans that are sent as a service's exporter sends them."""

import asyncio
import struct
import time
import urllib.request

from checks import HOSTILE, sound
from chromium import PATIENCE
from page import pages
from project import Project

from pillion import Pillion

TRACES = ".traces li"
SPANS = ".span"


def field(number, payload):
    """A length-delimited protobuf field of less than 16 KiB."""
    size = len(payload)
    return bytes([number << 3 | 2, *([size] if size < 128 else [size & 0x7F | 0x80, size >> 7])]) + payload


def attribute(key, value):
    return field(1, key.encode()) + field(2, field(1, value.encode()))


def span(trace, number, parent, service, name, times_ms, event=None, error=None):
    """An export request with one span. Requests can be concatenated."""
    body = field(1, bytes([trace]) * 16) + field(2, bytes([number]) * 8) + field(5, name.encode())
    body += field(4, bytes([parent]) * 8) if parent else b""
    for tag, ms in zip([0x39, 0x41], times_ms, strict=True):
        body += struct.pack("<BQ", tag, int(ms * 1e6))
    body += field(9, attribute("pillion.outbox.event_type", event)) if event else b""
    body += field(15, field(2, error.encode()) + b"\x18\x02") if error else b""
    return field(1, field(1, field(1, attribute("service.name", service))) + field(2, field(2, body)))


async def export(pillion):
    endpoint = await pillion.find("out", r"OTEL_EXPORTER_OTLP_ENDPOINT=(\S+)")
    now = time.time() * 1000
    spans = [
        span(1, 1, 0, "order", "POST /orders", (now, now + 40)),
        span(1, 2, 1, "pillion", "outbox relay", (now + 30, now + 50), event="OrderPlaced"),
        span(1, 3, 2, "payment", "process order", (now + 50, now + 900), error="card declined"),
        span(1, 4, 1, "order", "COMMIT", (now + 35, now + 38)),
        span(2, 1, 0, "payment", "GET /balance", (now + 5000, now + 5005)),
        # Two spans that are each other's parent.
        span(3, 1, 2, HOSTILE, HOSTILE, (now - 5000, now - 4900), event=HOSTILE),
        span(3, 2, 1, HOSTILE, HOSTILE, (now - 5000, now - 4950)),
    ]
    request = urllib.request.Request(
        f"{endpoint}/v1/traces", b"".join(spans), {"content-type": "application/x-protobuf"}
    )
    (await asyncio.to_thread(urllib.request.urlopen, request, timeout=PATIENCE)).close()
    return endpoint


async def check_traces_are_searched_and_filtered(browser, program, pictures):
    async with Pillion(program, "dev") as pillion:
        await pillion.ready()
        await pages(browser, pillion.url, pictures)[0].open("traces")
        await browser.wait("document.querySelector('main').innerText.includes('OTEL_EXPORTER_OTLP_ENDPOINT=')")
        await export(pillion)
        for page in pages(browser, pillion.url, pictures):
            await page.open("traces")
            await page.has(3, TRACES)
            await page.shows("OrderPlaced", ".traces .tag")
            await page.fits("traces")
            for name, value, count in [("search", "declined", 1), ("service", "payment", 2), ("minMs", "50", 2)]:
                await page.fill(f"[name={name}]", value)
                await page.has(count, TRACES)
                await page.fill(f"[name={name}]", "")
                await page.has(3, TRACES)
            await page.fill("[name=sort]", "slowest")
            await page.shows("POST /orders", f"{TRACES}:first-child")
            await page.click("Errors only", "label")
            await page.has(1, TRACES)
            await page.open((await browser.evaluate("location.hash")).removeprefix("#/"))
            await page.has(1, TRACES)
            await page.fill("[name=maxMs]", "1")
            await page.shows("No trace matches")
            await page.open(f"traces/{'03' * 16}")
            await page.has(2, SPANS)
            await page.click("", SPANS)
            await page.fits("trace-hostile")
            await sound(browser, pillion.url)


async def check_a_trace_is_collapsed_searched_and_zoomed(browser, program, pictures):
    colour = "document.querySelector('[data-service=payment]').style.getPropertyValue('--service')"
    async with Pillion(program, "dev") as pillion:
        await pillion.ready()
        endpoint = await export(pillion)
        for page in pages(browser, pillion.url, pictures):
            await page.open(f"traces/{'02' * 16}")
            first_colour = await browser.evaluate(colour)
            await page.open("traces")
            await page.click("POST /orders", ".traces a")
            await page.has(4, SPANS)
            assert first_colour and await browser.evaluate(colour) == first_colour
            await page.shows("OrderPlaced", SPANS)
            for count in [3, 4]:
                await page.click("Outline", "label")
                await page.has(count, SPANS)
            await page.click("", "[data-service=pillion] .chevron")
            await page.has(3, SPANS)
            await page.shows("+1", ".span .tag.bad")
            await page.click("Collapse all")
            await page.has(1, SPANS)
            await page.fill("[type=search]", "declined")
            await page.shows("process order", ".span.match")
            await page.click("process order", ".label")
            await page.shows("card declined", ".span-details")
            await page.fits("trace")
            box = await browser.evaluate("document.querySelector('.minimap').getBoundingClientRect().toJSON()")
            for kind, share in [("mousePressed", 0.5), ("mouseMoved", 0.75), ("mouseReleased", 0.75)]:
                point = {"x": box["x"] + box["width"] * share, "y": box["y"] + 10}
                await browser.send("Input.dispatchMouseEvent", type=kind, button="left", clickCount=1, **point)
            await page.shows("450 ms", ".ticks span:first-child")
            await page.click("Reset zoom")
            await page.shows("900 ms", ".ticks span:last-child")
        await browser.open(f"{endpoint}/traces/{'01' * 16}#{'03' * 8}")
        await page.shows("card declined", ".span-details")


async def check_a_broken_trace_is_explained_until_events_have_a_context(browser, program, pictures):
    async with Project(program, ["orders", "payments"]) as project:
        project.send("orders", "order", ["1"])
        for page in pages(browser, project.url, pictures):
            await page.open("traces")
            await page.shows("events of orders have no trace context", "main")
            await page.shows("enable_commenter=True", ".notice .facts")
            await page.fits("trace-advice")
        trace_id = "1" * 32
        project.sql(
            "orders",
            "insert into pillion.outbox (aggregatetype, aggregateid, type, tracingspancontext)"
            f" values ('order', '2', 'OrderPlaced', '00-{trace_id}-{'2' * 16}-01')",
        )
        await page.shows("3 spans", TRACES)
        await page.has(0, ".notice:not([hidden]) .facts")
        for page in pages(browser, project.url, pictures):
            await page.open(f"traces/{trace_id}")
            for route in ["from orders", "to orders", "to payments"]:
                await page.shows(route, ".waterfall")
            await page.fits("trace-routes")
