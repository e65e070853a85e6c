"""Topic views, charts, and the forms that ui.allow.writes enables."""

import json
from pathlib import Path

from checks import sound
from chromium import Chromium
from page import pages

from pillion import Pillion

WRITES = "--set", "ui.allow.writes=true"
ROWS = "main tbody tr"
TOPIC = "outbox.event.order"


async def check_a_topic_opens_on_its_messages_and_tails_them(browser, program, pictures):
    async with Pillion(program, "dev") as pillion:
        pillion.run("topic", "create", TOPIC, "--partitions", "1")
        for total in range(25):
            await pillion.insert([json.dumps({"total": total})])
        for page in pages(browser, pillion.url, pictures):
            await page.open("topics")
            await page.has(1, ROWS)
            await page.click(TOPIC)
            await page.shows("Event type", "th")
            await page.shows("OrderPlaced", "td .tag")
            await page.fill("select[name=limit]", "20")
            await page.has(20, ROWS)
            await page.click("Live tail", "label")
            await page.shows("Live:")
            await pillion.insert(['{"paid": true}'], event=f"PaidOn{page.screen.title()}")
            await page.shows(f"PaidOn{page.screen.title()}", f"{ROWS}:first-child")
            await page.click("", f"{ROWS}:first-child .chevron")
            await page.shows('"paid": true', "tr.details pre")
            await page.fits("topic-messages")
        await sound(browser, pillion.url)


async def check_a_topic_lists_its_groups_and_offers_no_changes_when_read_only(browser, cluster, pictures):
    async with cluster() as pillion:
        pillion.run("produce", "orders", given="1\n2\n3\n")
        pillion.run("consume", "orders", "--group", "billing", "-n", "1")
        for page in pages(browser, pillion.url, pictures):
            await page.open("topic/orders")
            for tab, text in [("Consumers", "billing"), ("Partitions", "End offset"), ("Configuration", "retention")]:
                await page.click(tab, ".tabs a")
                await page.shows(text, "table")
                await page.fits(f"topic-{tab.lower()}")
            for view in ["topics", "topic/orders/configuration", "group/billing"]:
                await page.open(view)
                await page.shows("Read-only")
                assert await page.texts("main button:not(.column-switch, .command button)") == [], view


async def check_a_topic_is_created_configured_and_deleted(browser, cluster, pictures):
    async with cluster(*WRITES) as pillion:
        for page in pages(browser, pillion.url, pictures):
            await page.open("topics")
            await page.click("Create topic")
            await page.fill("dialog [name=name]", "orders")
            await page.fill("dialog [name=partitions]", "3")
            await page.fill("dialog [name=configs]", "retention.ms=soon")
            await page.click("Create topic")
            await page.shows("retention.ms", "dialog .bad")
            await page.fits("create-topic")
            browser.errors.clear()
            await page.fill("dialog [name=configs]", "retention.ms=60000")
            await page.click("Create topic")
            await page.shows("Partitions 3")
            await page.click("Configuration", ".tabs a")
            await page.shows("60000", f"{ROWS}:first-child")
            await page.click("Edit", f"{ROWS}:first-child button")
            await page.fill("dialog input", "120000")
            await page.fits("configure-topic")
            await page.click("Save")
            await page.shows("120000", f"{ROWS}:first-child")
            await page.click("Delete topic")
            await page.fill("dialog input", "order")
            await page.click("Delete topic")
            await page.shows("does not match", "dialog")
            await page.fits("delete-topic")
            assert "orders" in pillion.run("topic", "list")
            await page.fill("dialog input", "orders")
            await page.click("Delete topic")
            await page.shows("There are no topics yet")
            assert "orders" not in pillion.run("topic", "list")


async def check_offsets_are_previewed_and_reset(browser, cluster, pictures):
    async with cluster(*WRITES) as pillion:
        pillion.run("topic", "create", "orders", "--partitions", "1")
        pillion.run("produce", "orders", given="a\nb\nc\nd\n")
        pillion.run("consume", "orders", "--group", "billing", "-n", "4")
        for page in pages(browser, pillion.url, pictures):
            await page.open("group/billing")
            await page.click("Reset offsets")
            await page.fill("dialog [name=to]", "offset")
            await page.fill("dialog [name=offset]", "2")
            await page.shows("2", "dialog td:last-child")
            await page.fits("reset-offsets")
            await page.click("Reset offsets")
            await page.click("Close")
            await page.shows("2", ".tile:last-child b")
            await page.fits("group")
            assert pillion.run("consume", "orders", "--group", "billing", "-n", "2").split() == ["c", "d"]


async def check_a_share_group_shows_start_offsets_and_is_reset(browser, program, pictures):
    async with Pillion(program, "broker", *WRITES) as pillion:
        pillion.run("produce", "jobs", given="a\nb\nc\n")
        pillion.run("group", "config", "workers", "--set", "share.auto.offset.reset=earliest")
        for page in pages(browser, pillion.url, pictures):
            assert pillion.run("consume", "jobs", "--share-group", "workers", "-n", "1").split() == ["a"]
            await page.open("group/workers")
            await page.shows("share group", ".tile i")
            await page.shows("2", ".tile:last-child b")
            await page.fits("share-group")
            await page.click("Reset offsets")
            await page.shows("0", "dialog td:last-child")
            await page.click("Reset offsets")
            await page.shows("3", ".tile:last-child b")


async def check_a_connector_is_paused_and_resumed(browser, program, pictures):
    async with Pillion(program, "dev", *WRITES) as pillion:
        await pillion.ready()
        for published, page in enumerate(pages(browser, pillion.url, pictures)):
            await page.open("connector/default")
            await page.click("Pause")
            await page.click("Pause connector")
            await page.shows("paused", ".tile b")
            await pillion.insert(["{}"])
            await page.fits("connector-paused")
            assert await page.texts("main > div > .tiles .tile:nth-child(2) b") == [str(published)]
            await page.click("Resume")
            await page.click("Resume connector")
            await page.shows("streaming", ".tile b")
            await page.shows(str(published + 1), "main > div > .tiles .tile:nth-child(2) b")
        # A resumed connector is not ready until it has reconnected.
        browser.errors[:] = [error for error in browser.errors if "/readyz" not in error]


async def check_charts_have_labelled_axes(browser, program, pictures):
    async with Pillion(program) as pillion:
        pillion.run("produce", "orders", given="x\n" * 76)
        pillion.run("consume", "orders", "--group", "billing", "-n", "1")
        for page in pages(browser, pillion.url, pictures):
            await page.open("")
            await page.has(0, ".plot p:not(:empty)")
            assert await page.texts("figure:nth-child(4) .y-axis span") == ["0", "40", "80"]
            times = await page.texts(".x-axis span")
            assert len(times) == 9 and all(text.count(":") == 2 for text in times), times
            await page.fits("charts")


async def check_a_user_logs_in_sees_only_its_views_and_logs_out(
    browser: Chromium, program: Path, pictures: Path | None
) -> None:
    settings = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "sasl.scram.users=alice=secret",
        "super.users=User:ANONYMOUS",
    ]
    async with Pillion(program, "broker", *(f"--set={setting}" for setting in settings)) as pillion:
        pillion.run("topic", "create", "orders", "salaries")
        pillion.run("acl", "grant", "alice", "--produce", "orders")
        for page in pages(browser, pillion.url, pictures):
            await page.open("")
            for password, expected in [("wrong", "the password is wrong"), ("secret", "orders")]:
                await page.shows("Log in")
                await page.fits("login")
                await page.fill("input[name=username]", "alice")
                await page.fill("input[name=password]", password)
                await page.click("Log in")
                await page.shows(expected)
            await page.has(1, ROWS)
            assert await page.texts("nav a") == ["Topics", "Groups"]
            await page.fits("logged-in")
            await page.click("Log out", "header button")
            await page.shows("Log in")
        browser.errors[:] = [error for error in browser.errors if "401" not in error]
