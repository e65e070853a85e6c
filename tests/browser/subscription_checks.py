"""The views of subscriptions and scheduled events."""

import subprocess

from checks import sound
from chromium import PATIENCE, until
from management_checks import TOPIC, WRITES
from page import pages

from pillion import Pillion

FAILING = "[aria-label='Failing events']"
HOSTILE = "<img src=x onerror=window.hurt=1>"


async def database(pillion):
    """Returns a function that runs SQL in the database of `pillion dev`."""
    url = await pillion.find("out", r"^PostgreSQL\s+(\S+)")
    await pillion.ready()
    return lambda sql: subprocess.check_output(["psql", url, "-XqAtc", sql], text=True, timeout=PATIENCE).strip()


async def check_a_subscriptions_failing_event_is_retried_and_discarded(browser, program, pictures):
    async with Pillion(program, "dev", *WRITES) as pillion:
        sql = await database(pillion)
        sql(f"""insert into outbox (id, aggregatetype, aggregateid, type)
                select gen_random_uuid(), 'order', '{HOSTILE}', 'OrderPlaced' from generate_series(1, 4)""")
        await until("the delivery", lambda: sql("select count(*) from received_events") == "4")
        await until("the group", lambda: "pillion-subscription-dev" in pillion.run("group", "list"))
        for page in pages(browser, pillion.url, pictures):
            seq = sql("select min(seq) from received_events")
            sql(f"""select received_events_fail({seq}, 'card declined: {HOSTILE * 9}');
                    update received_events set retry_at = now() + '1 hour' where seq = {seq}""")
            await page.open("")
            await page.shows(HOSTILE, ".problem")
            await page.fits("overview-subscription")
            await page.click("Subscriptions", "nav a")
            await page.shows("Subscriptions", "h1")
            await page.click("dev", "td a")
            await page.shows("card declined", f"{FAILING} pre")
            await page.fits("subscription")
            await page.click("Retry", f"{FAILING} button")
            await page.click("Retry now")
            await page.shows("no worker is running", "dialog")
            await page.click("Close", "dialog button")
            assert sql(f"select retry_at <= now() from received_events where seq = {seq}") == "t"
            await page.click("Discard", f"{FAILING} button")
            await page.shows(TOPIC, "dialog")
            await page.fits("discard-event")
            await sound(browser, pillion.url)
            await page.click("Discard event")
            await page.shows("No event is failing")
            await page.has(0, ".notice.bad")
            await page.click("pillion-subscription-dev")
            await page.shows("pillion subscription reset dev")
            await page.has(0, ".heading button")
        assert sql("select count(*) from received_events") == "2"


async def check_event_types_are_listed_and_an_event_is_redelivered(browser, program, pictures):
    async with Pillion(program, "dev", *WRITES) as pillion:
        sql = await database(pillion)
        sql(f"""insert into outbox (id, aggregatetype, aggregateid, type)
                select gen_random_uuid(), 'order', '42', unnest(array['OrderPlaced', '{HOSTILE}'])""")
        await until("the delivery", lambda: sql("select count(*) from received_events") == "2")
        sql("select received_events_request('{OrderPlaced}')")
        for page in pages(browser, pillion.url, pictures):
            assert sql("select type from received_events_take_types('{OrderPlaced}')") == "OrderPlaced"
            await page.open("")
            await page.shows(HOSTILE, ".flow .types")
            await page.shows("1 in dev", ".flow .types")
            await page.fits("overview-event-types")
            await page.open("subscription/dev")
            await page.shows("no handler", "[aria-label='Event types']")
            await page.fits("subscription-event-types")
            await page.open("timeline/42")
            await page.shows("no handler, set aside", ".story")
            await page.shows("handled", ".story .tag.good")
            await page.fits("timeline-outcomes")
            await page.click("Redeliver", ".story button")
            await page.shows("Only dev gets this event again", "dialog")
            await page.fits("redeliver-event")
            await sound(browser, pillion.url)
            await page.click("Redeliver event")
            await page.shows("waiting for a worker", ".story")


async def check_a_connector_shows_its_scheduled_events(browser, program, pictures):
    async with Pillion(program, "dev") as pillion:
        sql = await database(pillion)
        sql("""alter table outbox add constraint known_type check (type <> 'Unknown');
               insert into scheduled_events (id, aggregatetype, aggregateid, type, deliver_at)
               values (gen_random_uuid(), 'order', '1', 'Unknown', now())""")
        for page in pages(browser, pillion.url, pictures):
            await page.open("")
            await page.click("default", ".problem a")
            await page.shows("Scheduled events", "h2")
            await page.shows("known_type", ".notice.bad")
            await page.fits("scheduled-events")


async def check_the_navigation_omits_subscriptions_if_there_is_none(browser, program, pictures):
    async with Pillion(program) as pillion:
        for page in pages(browser, pillion.url, pictures):
            await page.open("")
            await page.shows("unsynced", ".tiles")
            assert "Subscriptions" not in await page.texts("nav a, h2")
