"""The demo shop's page in a headless Chromium, at desktop and phone width.

    python3 tests/browser/shop.py target/debug/pillion [--pictures DIRECTORY]

Needs chromium, the packages in requirements.txt, PostgreSQL, and the `shop` binary next to pillion.
"""

import argparse
import asyncio
import contextlib
import json
import os
import pathlib
import signal
import urllib.request

from chromium import PATIENCE, Chromium, until

COMPLETED = ["Order placed", "Payment charged", "Stock reserved", "Confirmation sent", "Order completed"]
COMPENSATED = [
    "Order placed",
    "Payment charged",
    "Out of stock",
    "Compensation started",
    "Payment refunded",
    "Order cancelled",
]
DECLINED = ["Order placed", "Payment declined", "Order cancelled"]
TIMELINE = "[...document.querySelectorAll('#timeline b')].map((label) => label.textContent)"


@contextlib.asynccontextmanager
async def demo(program, *arguments):
    """Runs `pillion demo`, and yields the address that it says to open."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("OTEL_", "PILLION_"))}
    process = await asyncio.create_subprocess_exec(
        program, "demo", *arguments, stdout=asyncio.subprocess.PIPE, env=environment
    )
    try:
        output = await asyncio.wait_for(process.stdout.readuntil(b"\nOpen "), PATIENCE * 6)
        assert b"Starting the demo shop" in output, f"the `shop` binary is not next to {program}"
        yield (await process.stdout.readline()).decode().strip()
    finally:
        if process.returncode is None:
            process.send_signal(signal.SIGINT)
        await asyncio.wait_for(process.communicate(), PATIENCE * 2)
    assert process.returncode == 0, f"the demo exited with {process.returncode}"


def text(selector):
    return f"document.querySelector({json.dumps(selector)}).textContent"


async def click(browser, selector):
    await browser.evaluate(f"document.querySelector({json.dumps(selector)}).click()")


async def wait_for_timeline(browser, labels):
    await browser.wait(f"{TIMELINE}.join() === {json.dumps(','.join(labels))}")


async def place_order(browser, sku, style):
    """Submits the form, and waits until the page shows the new order."""
    before = await browser.evaluate("location.hash")
    await click(browser, f"[name=sku][value={sku}]")
    await browser.evaluate(f"document.querySelector('[name=style]').value = '{style}'")
    await click(browser, "#order button")
    await browser.wait(f"location.hash !== '{before}' && {text('#facts')}.includes(location.hash.slice(1))")


async def check_layout(browser, width, pictures, name):
    assert await browser.evaluate("document.documentElement.scrollWidth") <= width, f"{name} scrolls sideways"
    if pictures:
        await browser.picture(pictures / f"shop-{name}-{width}.png")


async def check_outcomes(browser, url, width, style, pictures):
    await browser.size(width, 844)
    await browser.open(url)
    assert await browser.evaluate("document.querySelectorAll('#orders a').length") >= 3, "earlier orders are listed"
    await check_layout(browser, width, pictures, "start")
    for sku, state, labels in [
        ("bicycle", "Completed", COMPLETED),
        ("yacht", "Declined", DECLINED),
        ("unicorn", "Compensated", COMPENSATED),
    ]:
        await place_order(browser, sku, style)
        await wait_for_timeline(browser, labels)
        await browser.wait(f"{text('#saga-state')} === '{state}'")
        assert style in (await browser.evaluate(text("#saga-note"))).lower()
        box = await browser.evaluate("document.querySelector('#timeline').getBoundingClientRect().toJSON()")
        assert box["top"] >= 0 and box["bottom"] <= 844, f"the whole timeline is on the screen: {box}"
        await check_layout(browser, width, pictures, state.lower())

    await click(browser, "#orders li:nth-child(2) a")
    await wait_for_timeline(browser, DECLINED)


async def check_trace_link(browser, url):
    await browser.open(url)
    assert await browser.evaluate("document.querySelector('#trace').checkVisibility()")
    trace_id = await browser.evaluate(text("#facts dd:last-child"))
    console = await browser.evaluate("document.querySelector('#console').href")
    link = await browser.evaluate("document.querySelector('#trace').href")
    assert link == f"{console}#/traces/{trace_id}", link

    def is_stored():
        with urllib.request.urlopen(f"{console}api/traces", timeout=PATIENCE) as response:
            return trace_id in response.read().decode()

    await until("the trace being stored", lambda: asyncio.to_thread(is_stored))
    await browser.open(link)
    await browser.wait(f"['POST /orders', 'payment', 'inventory'].every((word) => {text('main')}.includes(word))")


async def check_account_and_markup(browser, url, pictures):
    """A customer collects points, and markup in a name or an item is shown as text."""
    markup = "<img src=x>" + "W" * 200
    await browser.size(390, 844)
    await browser.colours("dark")
    await browser.open(url)
    await browser.evaluate(f"document.querySelector('[name=customerName]').value = '{markup}'")
    await click(browser, "#register button")
    await browser.wait(f"{text('#account')}.startsWith('{markup} has ')")
    await place_order(browser, "bicycle", "choreographed")
    await browser.wait(f"/has [1-9]\\d* loyalty points and 1 order /.test({text('#account')})")
    await check_layout(browser, 390, pictures, "dark")

    await browser.evaluate(f"document.querySelector('[name=sku]:checked').value = '{markup}'")
    await click(browser, "#order button")
    await browser.wait(f"{text('#timeline')}.includes('{markup}') && {text('#orders')}.includes('{markup}')")
    assert await browser.evaluate("document.querySelectorAll('main img').length") == 0
    await check_layout(browser, 390, None, "long names")
    assert browser.errors == [], browser.errors

    # The browser logs these two HTTP errors, so they come last.
    await click(browser, "#register button")
    await browser.wait(f"{text('#register .notice')}.includes('already exists')")
    await browser.open(f"{url}#no-such-order")
    assert await browser.evaluate(text("#saga-note")) == "This order does not exist."


async def check_pending_step(browser, url, pictures):
    """With a slow payment service, the timeline shows the pending step and its retries."""
    await browser.open(url)
    await browser.evaluate(
        f"window.seen = new Set(); new MutationObserver(() => {TIMELINE}.forEach((label) => seen.add(label)))"
        ".observe(document.querySelector('#timeline'), { childList: true })"
    )
    await place_order(browser, "bicycle", "choreographed")
    await browser.wait(f"{TIMELINE}.includes('No response, retry 1')")
    await check_layout(browser, 1280, pictures, "pending")
    await browser.wait(f"{TIMELINE}.at(-1) === 'Order completed'")
    assert await browser.evaluate("seen.has('Charging the payment')")
    assert "Charging the payment" not in await browser.evaluate(TIMELINE)
    assert browser.errors == [], browser.errors


async def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=pathlib.Path)
    parser.add_argument("--pictures", type=pathlib.Path, help="save screenshots in this directory")
    arguments = parser.parse_args()
    program, pictures = arguments.program.resolve(), arguments.pictures
    if pictures:
        pictures.mkdir(parents=True, exist_ok=True)

    async with demo(program) as url, Chromium() as browser:
        await check_outcomes(browser, url, 1280, "choreographed", pictures)
        await check_outcomes(browser, url, 390, "orchestrated", pictures)
        await check_trace_link(browser, url)
        await check_account_and_markup(browser, url, pictures)
    async with demo(program, "--fault=slow-payment") as url, Chromium() as browser:
        await check_pending_step(browser, url, pictures)
    print("ok      the shop's page")


asyncio.run(main())
