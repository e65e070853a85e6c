"""A change acts once, and on the state that its user saw."""

import json

from chromium import Chromium
from management_checks import ROWS, WRITES
from page import Page


def committed(pillion, group):
    (described,) = json.loads(pillion.run("group", "describe", group, "--json"))
    return [partition["committedOffset"] for partition in described["partitions"]]


def fill_partitions(pillion, partitions):
    for partition in partitions:
        pillion.run("produce", "orders", "--partition", str(partition), given="a\nb\n")


async def check_a_change_whose_response_is_lost_takes_effect_once(browser, cluster, pictures):
    async with cluster(*WRITES) as pillion:
        pillion.run("topic", "create", "orders", "--partitions", "1")
        page = Page(browser, pillion.url, "desktop", pictures)
        await page.open("topic/orders/partitions")
        await browser.lose_response("/api/messages")
        await page.click("Produce record")
        await page.fill("dialog textarea", "only once")
        for result in ["may or may not have been made", "offset 0"]:
            await page.click("Produce", "dialog button")
            await page.shows(result, "dialog")
        assert pillion.run("consume", "orders", "--from", "start", "--exit-at-end").splitlines() == ["only once"]
        # An equal change from a later form is a new one, although an earlier form never got its response.
        await browser.lose_response("/api/messages")
        for result in ["may or may not have been made", "offset 2"]:
            await page.click("Close", "dialog button")
            await page.click("Produce record")
            await page.click("Produce", "dialog button")
            await page.shows(result, "dialog")
        browser.expect("ERR_CONNECTION_RESET")


async def check_a_reset_covers_the_partitions_that_were_added_while_its_page_was_open(browser, cluster, pictures):
    async with cluster(*WRITES) as pillion:
        pillion.run("topic", "create", "orders", "--partitions", "3")
        fill_partitions(pillion, range(3))
        pillion.run("consume", "orders", "--group", "billing", "-n", "6")
        page = Page(browser, pillion.url, "desktop", pictures)
        await page.open("group/billing")
        await page.click("Reset offsets")
        await page.fill("dialog [name=to]", "latest")
        await page.has(3, "dialog tbody tr")
        pillion.run("topic", "alter", "orders", "--partitions", "5")
        fill_partitions(pillion, [3, 4])
        await page.shows("4", ".tile:last-child b")
        await page.click("Reset offsets")
        await page.shows("partitions have changed", "dialog .bad")
        assert [offset or 0 for offset in committed(pillion, "billing")] == [2, 2, 2, 0, 0]
        await page.has(5, "dialog tbody tr")
        await page.click("Reset offsets")
        await page.shows("Reset 5 partitions", "dialog .good")
        assert committed(pillion, "billing") == [2] * 5
        browser.expect("409")


async def check_the_second_of_two_operators_is_refused(browser, cluster, pictures):
    async with cluster(*WRITES) as pillion, Chromium(browser.scripts) as other:
        pillion.run("topic", "create", "orders", "--config", "retention.ms=60000")
        first, second = (Page(one, pillion.url, "desktop", pictures) for one in [browser, other])
        for page, value in [(first, "1d"), (second, "2d")]:
            await page.open("topic/orders/configuration")
            await page.fill("main input[type=search]", "retention.ms")
            await page.shows("60000", f"{ROWS}:first-child")
            await page.click("Edit", f"{ROWS}:first-child button")
            await page.fill("dialog input", value)
        await first.click("Save")
        await second.shows("86400000", f"{ROWS}:first-child")
        await second.click("Save")
        await second.shows("has meanwhile been set", "dialog .bad")
        assert "86400000" in pillion.run("topic", "describe", "orders")


async def check_a_group_has_one_lag_on_all_pages_and_in_the_status(browser, cluster, pictures):
    async with cluster() as pillion:
        pillion.run("topic", "create", "orders", "--partitions", "1")
        pillion.run("produce", "orders", given="x\n" * 30)
        # The name is also a member of every JavaScript object.
        pillion.run("consume", "orders", "--group", "constructor", "-n", "10")
        pillion.run("topic", "alter", "orders", "--partitions", "2")
        pillion.run("produce", "orders", "--partition", "1", given="x\n" * 50)
        pillion.run("topic", "records", "delete", "orders", "--partition", "0", "--before", "13")
        page = Page(browser, pillion.url, "desktop", pictures)
        for view, cell in [
            ("groups", f"{ROWS} td:last-child"),
            ("topic/orders/consumers", f"{ROWS} td:last-child"),
            ("group/constructor", ".tile:last-child b"),
        ]:
            await page.open(view)
            assert await page.texts(cell) == ["67"], view
        await page.shows("deleted up to 13")
        await page.shows("67", "figure")
        status = json.loads(pillion.run("status", "--json", "--console", pillion.url))
        assert [group["lag"] for group in status["groups"]] == [67]
