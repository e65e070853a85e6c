"""Events that wait behind their connector or their handler, and replays that would hold up a connector."""

import json

from chromium import until
from dead_letter_checks import INSERT, LETTERS, expect_refusal, until_open
from management_checks import WRITES
from page import pages
from subscription_checks import database

from pillion import Pillion

ID = "00000000-0000-0000-0000-000000000001"


async def print_timeline(pillion, *arguments):
    url = await pillion.find("out", r"^PostgreSQL\s+(\S+)")
    return pillion.run("timeline", *arguments, "--postgres", url, "--console", pillion.url)


async def check_an_uncorrected_replay_is_refused_and_a_forced_one_shows_its_row(browser, program, pictures):
    async with Pillion(program, "dev") as pillion:
        sql = await database(pillion)
        pillion.run("topic", "create", "outbox.event.stock", "--config", "cleanup.policy=compact")
        sql(f"""alter table outbox alter aggregateid drop not null;
                {INSERT} values ('{ID}', 'stock', null, 'Counted', '1'); delete from outbox""")
        await until_open(pillion, 1)
        for page in pages(browser, pillion.url, pictures):
            await page.open("")
            await page.open("connector/default")
            await page.click("Replay", f"{LETTERS} button")
            await page.shows("all its later events wait", "dialog")
            await page.click("Replay now")
            await page.shows("would fail again: the record has no key", "dialog .bad")
            expect_refusal(browser, 400)
            await page.fits("replay-refused")
            await page.click("Close")
        assert sql("select count(*) from outbox") == "0"

        url = await pillion.find("out", r"^PostgreSQL\s+(\S+)")
        pillion.run("dead-letter", "replay", "0:0", "--force", "--postgres", url)
        for page in pages(browser, pillion.url, pictures):
            await page.open("")
            await page.open("connector/default")
            await page.click("See the result in its timeline.", f"{LETTERS} a")
            await page.shows("dead letter, replayed")
            await page.shows("not found in topics")
            await page.shows("The connector default has failed.")
            await page.fits("timeline-failed-connector")
        assert "The connector default has failed." in await print_timeline(pillion, ID)
        await browser.send("Page.navigate", url="about:blank")
    # A process with a failed connector is not ready.
    browser.errors[:] = [error for error in browser.errors if "/readyz" not in error]


async def check_the_timeline_leads_to_a_paused_connector_and_to_a_failing_event(browser, program, pictures):
    async with Pillion(program, "dev", *WRITES) as pillion:
        sql = await database(pillion)
        sql(f"{INSERT} values (gen_random_uuid(), 'order', '42', 'Placed', '1')")
        await until("the delivery", lambda: sql("select count(*) from received_events") == "1")
        sql("select received_events_fail(seq, 'card declined') from received_events")
        desktop, phone = pages(browser, pillion.url, pictures)
        await desktop.open("timeline/42")
        await desktop.click("Show the failing events")
        await desktop.shows("card declined", "#failing")
        await desktop.shows("Retry", "#failing")

        status = await browser.evaluate("""fetch("api/connector/pause", {
            method: "POST", headers: { "x-pillion-console": "1", "content-type": "application/json" }, body: '{"name": "default"}',
        }).then((response) => response.status)""")
        assert status == 200
        await until("the pause", lambda: sql("select count(*) from pg_replication_slots where active") == "0")
        sql(f"{INSERT} values (gen_random_uuid(), 'order', '42', 'Paid', '1')")
        for page in [desktop, phone]:
            await page.open("")
            await page.open("timeline/42")
            await page.shows("The connector default is paused.")
            await page.fits("timeline-paused-connector")
            await page.click("Show the connector")
            await page.shows("Retained WAL")
        events = json.loads(await print_timeline(pillion, "42", "--json"))["events"]
        assert [(event["kind"], event["senderState"]) for event in events] == [("record", None), ("outbox", "paused")]
