"""The timeline's plain words, and the form that redelivers an event."""

import json
import urllib.request

from checks import sound
from chromium import PATIENCE, until
from page import pages
from subscription_checks import HOSTILE, database
from timeline_checks import api

from pillion import Pillion

VERDICTS = ".story .consumer .tag"
DISCARD_FIRST = "select received_events_discard(array[min(seq)], 'given up') from received_events"


async def send(sql, key, *types):
    """Sends an event of each type, and waits until they are received."""
    for name in types:
        sql(f"""insert into outbox (id, aggregatetype, aggregateid, type, payload)
                values (gen_random_uuid(), 'order', '{key}', '{name}', '{{"note": "{HOSTILE}"}}')""")
    await until(
        "the delivery", lambda: sql(f"select count(*) from received_events where key = '{key}'") == str(len(types))
    )


def handle(sql):
    return sql("select type from received_events_take()")


def redeliver_as_another_operator(pillion, key):
    event = api(pillion, "timeline", q=key)["events"][0]
    record = {"name": "dev", "topic": event["source"], "partition": event["partition"], "offset": event["offset"]}
    version = api(pillion, "subscription/redelivery", **record)["version"]
    body = json.dumps({**record, "version": version}).encode()
    headers = {"content-type": "application/json", "x-pillion-console": "1"}
    request = urllib.request.Request(f"{pillion.url}/api/subscription/redeliver", body, headers)
    urllib.request.urlopen(request, timeout=PATIENCE).close()


async def check_redelivery_refuses_what_another_operator_has_changed(browser, program, pictures):
    async with Pillion(program, "dev") as pillion:
        sql = await database(pillion)
        for page in pages(browser, pillion.url, pictures):
            await send(sql, page.screen, "OrderPlaced")
            sql(DISCARD_FIRST)
            await page.open(f"timeline/{page.screen}")
            await page.click("Redeliver", ".story button")
            await page.shows("there is no record that dev has handled it", "dialog")
            await page.shows(HOSTILE, "dialog pre")
            redeliver_as_another_operator(pillion, page.screen)
            assert handle(sql) == "OrderPlaced"
            await page.click("Redeliver event")
            await page.shows("Nothing was changed", "dialog .bad")
            await page.shows("was handled by dev", "dialog .bad")
            await page.has(0, "dialog .good, dialog .standing")
            browser.expect("409")
            await page.fits("redeliver-refused")
            await sound(browser, pillion.url)
            assert handle(sql) == ""

            # The timeline still offers the button when the event is already waiting again.
            await page.click("Close", "dialog button")
            await page.shows("handled", ".story .tag.good")
            redeliver_as_another_operator(pillion, page.screen)
            await page.click("Redeliver", ".story button")
            await page.shows("is waiting for a worker of dev", "dialog .bad")
            await page.has(1, "dialog button.main:disabled")
            await page.click("Cancel", "dialog button")
            sql(DISCARD_FIRST)
            await page.click("Refresh")
            await page.shows("handled, then redelivered and discarded", VERDICTS)
            await page.fits("timeline-redelivered")
            await page.click("Redeliver", ".story button")
            await page.shows("makes its effects happen again", "dialog .notice")


async def check_redelivery_warns_of_later_events_and_acts_once_after_a_lost_response(browser, program, pictures):
    async with Pillion(program, "dev") as pillion:
        sql = await database(pillion)
        for page in pages(browser, pillion.url, pictures):
            await send(sql, page.screen, "OrderPlaced", "OrderCancelled")
            sql(DISCARD_FIRST)
            assert handle(sql) == "OrderCancelled"
            await page.open(f"timeline/{page.screen}")
            await page.shows("discarded", VERDICTS)
            await browser.evaluate(
                "{ const first = document.querySelector('.story button'); first.click(); first.click(); }"
            )
            await page.shows("1 later event of this key (OrderCancelled)", "dialog .notice")
            await page.has(1, "main dialog")
            await page.fits("redeliver-later-events")
            await browser.lose_response("/api/subscription/redeliver")
            await page.click("Redeliver event")
            await page.shows("did not respond", "dialog .bad")
            browser.expect("ERR_CONNECTION_RESET")
            await until("the redelivery", lambda: handle(sql) == "OrderPlaced")
            await page.click("Redeliver event")
            await page.shows("was added to the queue of dev", "dialog .good")
            assert handle(sql) == ""


async def check_redelivery_timeline_names_duplicates_failures_rejections_and_long_keys(browser, program, pictures):
    async with Pillion(program, "dev") as pillion:
        sql, url = await database(pillion), await pillion.find("out", r"^PostgreSQL\s+(\S+)")
        await send(sql, "42", "OrderPlaced")
        sql("select received_events_fail(1, 'declined'); update received_events set retry_at = now()")
        assert handle(sql) == "OrderPlaced"
        pillion.run("outbox", "republish", "--id", sql("select id from outbox"), "--postgres", url)
        await until("the copy", lambda: sql("select max(last_offset) > 0 from received_events_offsets") == "t")
        sql("""alter table outbox add constraint known_type check (type <> 'Unknown');
               insert into scheduled_events (id, aggregatetype, aggregateid, type, deliver_at)
               values (gen_random_uuid(), 'order', '42', 'Unknown', now())""")
        await until("the rejection", lambda: sql("select count(error) from scheduled_events") == "1")
        await send(sql, "é" * 250, "OrderPaid")
        sql("select received_events_fail(max(seq), 'declined') from received_events")

        printed = pillion.run("timeline", "42", "--postgres", url, "--console", pillion.url)
        for words in ["dev: handled after 1 failure", "dev: skipped as a duplicate", "[rejected by the outbox]"]:
            assert words in printed and "passed" not in printed, printed
        for page in pages(browser, pillion.url, pictures):
            await page.open("timeline/42")
            await page.shows("rejected by the outbox", ".story .tag.bad")
            assert await page.texts(VERDICTS) == ["handled after 1 failure", "skipped as a duplicate"]
            await page.fits("timeline-duplicate")
            await page.open("subscription/dev")
            await page.click("ééé", "[aria-label='Failing events'] a")
            await page.shows("declined", ".story")
            await page.has(1, ".story a[href*='/message/']")
