"""The parts that all pages share: notices of stale data, retries, permissions and the keyboard."""

import contextlib
import signal

from management_checks import ROWS, WRITES
from page import Page, pages

from pillion import Pillion


@contextlib.contextmanager
def frozen(pillion):
    pillion.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        pillion.process.send_signal(signal.SIGCONT)


async def tab_to(browser, text):
    for _ in range(60):
        await browser.press("Tab")
        if await browser.evaluate("document.activeElement.innerText") == text:
            return
    raise AssertionError(f"the keyboard does not reach {text!r}")


async def check_a_frozen_pillion_is_reported_on_every_kind_of_page(browser, cluster, pictures):
    async with cluster() as pillion:
        pillion.run("produce", "orders", given="first\n")
        page = Page(browser, pillion.url, "desktop", pictures)
        # The overview updates itself, and a record's page does not.
        for view, text in [("", "No problems"), ("topic/orders/message/0/0", "first")]:
            await page.open(view)
            await page.shows(text)
            with frozen(pillion):
                await page.shows("not responding. The data below is from", "#lost")
                assert await page.texts("#ready") == ["Not responding"]
                assert "No problems" not in (await page.texts("main"))[0]
                await page.fits("frozen")
            await page.has(0, "#lost, main.stale")
            await page.shows(text)


async def check_a_failed_request_is_retried(browser, program, pictures):
    async with Pillion(program, "broker", *WRITES) as pillion:
        pillion.run("produce", "orders", "--key", "42", given="first\n")
        page = Page(browser, pillion.url, "desktop", pictures)
        for view, path, text in [
            ("topics", "/api/overview", "Create topic"),
            ("topic/orders/messages", "/api/messages", "first"),
            ("timeline/42", "/api/timeline", "first"),
        ]:
            await browser.lose_response(path, "GET")
            await page.open(view)
            await page.shows(text)
            await page.has(0, "#lost")
            assert browser.lost_responses == []
        browser.expect("ERR_CONNECTION_RESET")


async def check_a_consumer_sees_its_group_and_is_offered_only_what_it_may_do(browser, program, pictures):
    settings = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "sasl.scram.users=alice=secret",
        "super.users=User:ANONYMOUS",
    ]
    async with Pillion(program, "broker", *WRITES, *(f"--set={setting}" for setting in settings)) as pillion:
        for topic in ["invoices", "orders"]:
            pillion.run("produce", topic, given="a\nb\n")
        pillion.run("consume", "invoices", "--group", "alice", "-n", "1")
        pillion.run("acl", "grant", "alice", "--consume", "invoices", "--group", "alice")
        pillion.run("acl", "grant", "alice", "--operation", "write", "--topic", "orders")
        page = Page(browser, pillion.url, "desktop", pictures)
        await page.open("")
        await page.fill("input[name=username]", "alice")
        await page.fill("input[name=password]", "secret")
        await page.click("Log in")
        await page.shows("invoices")
        browser.expect("401")
        for view, text, actions in [
            ("topics", "invoices", []),
            ("group/alice", "Committed offset", ["Reset offsets"]),
            ("topic/invoices", "Event type", []),
            ("topic/orders/partitions", "End offset", ["Produce record"]),
        ]:
            await page.open(view)
            await page.shows(text)
            assert await page.texts(".heading button, .refusal") == actions, view
        assert await page.texts(".tabs a") == ["Consumers", "Partitions"]


async def check_the_keyboard_skips_to_the_content_and_creates_a_topic(browser, program, pictures):
    async with Pillion(program, "broker", *WRITES) as pillion:
        page = Page(browser, pillion.url, "desktop", pictures)
        await page.open("topics")
        await tab_to(browser, "Skip to content")
        for key in ["Enter", "Tab"]:
            await browser.press(key)
        assert await browser.evaluate("document.activeElement.innerText") == "Create topic"
        for key in ["Enter", *"orders", "Enter"]:
            await browser.press(key)
        await page.shows("orders", "h1")
        await tab_to(browser, "Partitions")
        await browser.press("Enter")
        await page.shows("End offset")


async def check_the_partitions_of_a_large_topic_are_paged_with_all_their_columns(browser, program, pictures):
    async with Pillion(program) as pillion:
        pillion.run("topic", "create", "orders", "--partitions", "130")
        for page in pages(browser, pillion.url, pictures):
            await page.open("topic/orders/partitions")
            await page.click("Next")
            await page.shows("101 to 130 of 130", ".pager")
            await page.fill("main input[type=search]", "129")
            await page.has(1, ROWS)
        await page.click("All columns")
        await page.shows("Leader", "th")
