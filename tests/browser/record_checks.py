"""A topic's records: searching, paging, the live tail, large values and the form that produces one."""

import json
import urllib.request

from checks import sound
from chromium import PATIENCE, until
from page import pages

from pillion import Pillion

ROWS = "tbody tr:not(.details)"
KEYS = "td.narrow"
STATUS = ".record-status"
EPOCH_MS = 1_700_000_000_000
FAMILY = "👨‍👩‍👧"
# Each is a single line of almost 1 MiB.
LARGE_VALUES = {
    "japanese": "日本語 text の" * 55_000,
    "arabic": "مرحبا abc ١٢ " * 50_000,
    "emoji": FAMILY * 55_000,
    "marks": "e" + "\u0301" * 500_000,
    "deep": "[" * 500_000 + "]" * 500_000,
    "json": json.dumps([{"名前": "値 value"}] * 38_000, ensure_ascii=False),
}
# Records what the page copies, because a headless browser has no clipboard.
SPY_ON_CLIPBOARD = "navigator.clipboard.writeText = async (text) => { window.copied = text; }"


def produce(pillion, topic, records, partition=0):
    lines = "".join(json.dumps(record) + "\n" for record in records)
    pillion.run("produce", topic, "--json", "--partition", str(partition), given=lines)


def numbered(numbers):
    return [{"key": f"k{number}", "value": "x", "timestamp": EPOCH_MS + number * 1000} for number in numbers]


def create(pillion, topic, partitions=1):
    pillion.run("topic", "create", topic, "--partitions", str(partitions), "--config", "retention.ms=-1")


def read(pillion, path):
    with urllib.request.urlopen(f"{pillion.url}/{path}", timeout=PATIENCE) as response:
        return response.read()


async def has_keys(page, numbers):
    expected = [f"k{number}" for number in numbers]

    async def matches():
        return await page.texts(KEYS) == expected

    await until(f"the keys {expected[0]} to {expected[-1]}", matches)


async def tab_to(browser, condition):
    """Presses Tab until the focused element, `one`, meets the condition."""
    for _ in range(80):
        if await browser.evaluate(f"((one) => {condition})(document.activeElement)"):
            return
        await browser.press("Tab")
    raise AssertionError(f"the keyboard does not reach {condition}")


async def check_records_are_paged_in_the_order_of_time(browser, cluster, pictures):
    async with cluster() as pillion:
        create(pillion, "orders", 3)
        for partition in range(3):
            produce(pillion, "orders", numbered(range(partition, 400, 3)), partition)
        await browser.send("Emulation.setTimezoneOverride", timezoneId="UTC")
        for page in pages(browser, pillion.url, pictures):
            await page.open("topic/orders/messages?from=time&at=2023-11-14T22:18:21")
            await has_keys(page, range(301, 351))
            await page.fits("records-by-time")
            needed = """(() => {
                const field = document.querySelector("[name=at]");
                const available = field.offsetWidth;
                field.style.setProperty("width", "max-content");
                return field.offsetWidth - available;
            })()"""
            assert await browser.evaluate(needed) <= 0, "the time field is cut off"
            await page.click("Next")
            await has_keys(page, range(351, 400))
            await page.shows("There are no more.")
            await page.click("Previous")
            await has_keys(page, range(301, 351))
            await page.fill("[name=from]", "")
            await has_keys(page, range(399, 349, -1))
            await page.click("Next")
            await has_keys(page, range(349, 299, -1))
        await sound(browser, pillion.url)


async def check_records_of_partitions_that_are_added_while_the_page_is_open(browser, cluster, pictures):
    async with cluster() as pillion:
        create(pillion, "orders", 1)
        produce(pillion, "orders", numbered([0]))
        page = pages(browser, pillion.url, pictures)[0]
        await page.open("topic/orders/messages?live=1")
        await has_keys(page, [0])
        pillion.run("topic", "alter", "orders", "--partitions", "3")
        for partition in [1, 2]:
            produce(pillion, "orders", numbered([partition]), partition)
        await has_keys(page, [2, 1, 0])
        await page.click("Search")
        await browser.wait("document.querySelector('[name=partition]').length === 4")
        await has_keys(page, [2, 1, 0])


async def check_records_of_an_earlier_search_do_not_stay_after_a_refusal(browser, program, pictures):
    async with Pillion(program) as pillion:
        create(pillion, "orders")
        produce(pillion, "orders", numbered(range(3)))
        page = pages(browser, pillion.url, pictures)[0]
        await page.open("topic/orders/messages")
        await browser.lose_response("/api/messages", "GET")
        await page.fill("[name=key]", "k1")
        await has_keys(page, [1])
        assert browser.lost_responses == []
        pillion.run("topic", "delete", "orders")
        await page.click("Search")
        await page.shows("does not exist", ".refusal")
        await page.has(0, ROWS)
        assert await page.texts(STATUS) == [""]
        browser.errors.clear()


async def check_records_in_the_live_tail_are_followed_paused_and_counted(browser, cluster, pictures):
    async with cluster() as pillion:
        for page in pages(browser, pillion.url, pictures):
            topic = page.screen
            create(pillion, topic)
            produce(pillion, topic, numbered(range(100, 200)))
            await page.open(f"topic/{topic}/messages?live=1")
            await page.shows("Live:")
            await page.click("k199", ROWS)
            produce(pillion, topic, numbered([0]))
            await has_keys(page, [0, *range(199, 149, -1)])

            await page.click("Pause")
            await page.shows("Paused.")
            produce(pillion, topic, numbered(range(1000, 1500)))
            assert (await page.texts(KEYS))[0] == "k0"
            await page.click("Resume")
            await page.shows("the tail has skipped 300 records", STATUS)
            for start in range(2000, 3000, 200):
                produce(pillion, topic, numbered(range(start, start + 200)))
                await page.shows(f"k{start + 199}", KEYS)
            await page.shows("skipped 300 records. Only the latest 1,000 rows are kept.", STATUS)
            await has_keys(page, [*range(2999, 1999, -1), 199])
            on_screen = (
                "((box) => box.top >= 0 && box.top < innerHeight)(document.querySelector('{}').getBoundingClientRect())"
            )
            for selector in ["tr.open", STATUS]:
                assert await browser.evaluate(on_screen.format(selector)), f"{selector} has left the screen"
            await page.fits("records-tail")

            await page.click("Live tail", "label")
            await page.shows("The live tail is off")
            await browser.evaluate("dispatchEvent(new Event('pillion:refresh'))")
            await has_keys(page, [*range(2999, 1999, -1), 199])
            await page.has(1, "tr.details")
            await page.click("Search")
            await has_keys(page, range(2999, 2949, -1))
        await sound(browser, pillion.url)


async def check_records_of_one_mebibyte_are_shown_in_bounded_blocks(browser, program, pictures):
    measure = """((pre) => ({
        longest: Math.max(...[...pre.children].map((block) => block.textContent.length)),
        blocks: pre.childNodes.length,
        areBlocks: [...pre.children].every((block) => getComputedStyle(block).display === "block"),
        isWellFormed: [...pre.children].every((block) => block.textContent.isWellFormed()),
    }))(document.querySelector("pre"))"""
    async with Pillion(program) as pillion:
        page = pages(browser, pillion.url, pictures)[0]
        for name, value in LARGE_VALUES.items():
            pillion.run("produce", name, given=value + "\n")
            await page.open(f"topic/{name}/message/0/0")
            await browser.evaluate(SPY_ON_CLIPBOARD)
            for view in await page.texts(".payload [aria-pressed]"):
                await page.click(view, ".payload button")
                found = await browser.evaluate(measure)
                assert found["longest"] <= 2000 and found["blocks"] == 32, (name, view, found)
                assert found["areBlocks"] and found["isWellFormed"], (name, view, found)
                await page.shows("Shortened", ".payload")
                await page.click("Copy")
                expected = value.encode().hex() if view == "Hex" else value
                assert await browser.evaluate("window.copied") == expected, (name, view)
            await page.click("Text", ".payload button")
            await page.click("Show more")
            await page.has(64, "pre .block")
            assert value.startswith(await browser.evaluate("document.querySelector('pre').textContent")), name


async def check_records_say_what_is_shortened_and_are_downloaded_whole(browser, cluster, pictures):
    lines = "first line\n" + FAMILY * 60 + "\nlast line"
    record = {"key": "k", "value": FAMILY * 1000, "headers": {"note": lines, "short": "one\ntwo"}}
    async with cluster() as pillion:
        produce(pillion, "orders", [record])
        pillion.run("produce", "binary", given="\x01" * 700_000 + "\n")
        for page in pages(browser, pillion.url, pictures):
            await page.open("topic/orders/messages")
            [cell] = await page.texts("td.clip:not(.narrow)")
            assert cell.replace(FAMILY, "") == "…", cell
            await page.click("", ".chevron")
            await page.shows("Shortened: this is the beginning of 17.6 KiB.")
            assert (await page.texts("tr.details pre"))[0].replace(FAMILY, "") == ""
            await page.shows("Copy the beginning")
            await page.fits("record-details")
            await page.click("Show more on the record's page")
            await page.shows(lines, ".card pre")
            await page.shows("one\ntwo", ".card code")
            await page.fits("record-page")
            links = await browser.evaluate(
                "[...document.querySelectorAll('.payload a')].map((a) => a.getAttribute('href'))"
            )
            assert [read(pillion, link).decode() for link in links] == [lines, record["value"], "k"]

            await page.open("topic/binary/message/0/0")
            await page.shows("Shortened: this is the beginning of 684 KiB.")
            await page.shows("Copy the beginning")
            await browser.wait("((pre) => pre.scrollWidth <= pre.clientWidth)(document.querySelector('pre'))")
            assert await browser.evaluate("getComputedStyle(document.querySelector('pre')).whiteSpace") == "pre"
            await page.fits("record-hex")
            link = await browser.evaluate("document.querySelector('.payload a').getAttribute('href')")
            assert read(pillion, link) == b"\x01" * 700_000
        await sound(browser, pillion.url)


async def check_records_are_produced_once_and_as_the_form_shows(browser, cluster, pictures):
    def produced():
        return json.loads(read(pillion, f"api/messages?topic={page.screen}&from=earliest"))["records"]

    async with cluster("--set", "ui.allow.writes=true") as pillion:
        for page in pages(browser, pillion.url, pictures):
            create(pillion, page.screen)
            await page.open(f"topic/{page.screen}/messages")
            await page.click("Produce record")
            for line in ["type=Deleted", "url=a:b"]:
                await page.fill("dialog [name=headers]", line)
                await page.click("Produce", "dialog button")
                await page.shows('line 1 separates its name and value with "="', "dialog .bad")
            await page.fill("dialog [name=headers]", "type: Deleted")
            await page.fill("dialog [name=key]", "42")
            await page.click("tombstone", "dialog label")
            await page.shows("null (a tombstone)", ".preview")
            await page.shows("Header type", ".preview")
            await page.fits("produce")
            # The second click of a double click usually arrives after the response to the first.
            button = "document.querySelector('main dialog button.main')"
            await browser.evaluate(f"{button}.focus(); {button}.click(); {button}.click()")
            await page.shows("at offset 0", "dialog .good")
            await browser.evaluate(f"{button}.click()")
            assert await browser.evaluate("document.querySelector('main dialog').contains(document.activeElement)")

            await page.fill("dialog [name=key]", "43")
            await browser.lose_response("/api/messages")
            await page.click("Produce", "dialog button")
            await page.shows("may or may not", "dialog .bad")
            await page.click("Produce", "dialog button")
            await page.shows("at offset 1", "dialog .good")
            sent = [(one["plainKey"], one["value"], one["eventType"]) for one in produced()]
            assert sent == [("42", None, "Deleted"), ("43", None, "Deleted")], sent

            await page.fill("dialog [name=partition]", "1")
            await page.click("Produce", "dialog button")
            await page.shows("has no partition 1", "dialog .bad")
        browser.errors.clear()


async def check_records_are_reached_with_the_keyboard(browser, program, pictures):
    async def activate(text):
        await tab_to(browser, f"one.matches('a, button') && one.innerText === {json.dumps(text)}")
        await browser.press("Enter")

    async with Pillion(program, "broker", "--set", "ui.allow.writes=true") as pillion:
        create(pillion, "orders")
        produce(pillion, "orders", numbered(range(21)))
        page = pages(browser, pillion.url, pictures)[0]
        await page.open("topic/orders/messages?limit=20")
        await activate("Next")
        await has_keys(page, [0])
        await tab_to(browser, "one.matches('.chevron')")
        await browser.press("Enter")
        await activate("Hex")
        await page.shows("000000  78", "tr.details pre")
        await tab_to(browser, "one.innerText === 'Download'")
        await tab_to(browser, "one.name === 'live'")
        await browser.press(" ")
        await activate("Pause")
        await page.shows("Paused.")
        assert await browser.evaluate("document.activeElement.innerText") == "Resume"
        await activate("Produce record")
        await browser.press("a")
        await browser.press("Enter")
        await page.shows("at offset 21", "dialog")
        await browser.press("Escape")
        await browser.wait("document.activeElement.innerText === 'Produce record'")
