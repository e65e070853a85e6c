"""A subscription's page and the scheduled events say what is true, and reach every event."""

import json

from checks import sound
from chromium import until
from page import pages
from project import Project

FAILING = "[aria-label='Failing events']"
DISCARDED = "[aria-label='Discarded events']"
TIMERS = "[aria-label='Scheduled events']"
TYPES = "[aria-label='Event types']"
STATE = ".tiles .tile:first-child b"
RECURRING = """
[recurring.monthly_invoices]
cron = "0 3 1 * *"
aggregate = "billing"
type = "MonthEnded"
"""


def set_heartbeat(project, service, offset):
    project.sql(
        service,
        f"""select pillion.received_events_heartbeat('{{OrderPlaced}}');
            update pillion.received_events_workers set requested_at = now() + '{offset}';
            update pillion.received_events_types set requested_at = now() + '{offset}' where name <> ''""",
    )


async def check_discarded_events_are_counted_paged_searched_and_redelivered(browser, program, pictures):
    async with Project(program, ["orders"]) as project:
        project.send("orders", "order", [f"ORD-{number}" for number in range(60)])
        await project.received("orders", 60)
        project.sql(
            "orders", "select pillion.received_events_discard(array_agg(seq), 'spam') from pillion.received_events"
        )
        for redelivered, page in enumerate(pages(browser, project.url, pictures)):
            await page.open("subscription/orders")
            await page.shows(str(60 - redelivered), ".tile:last-child b")
            await page.has(50, f"{DISCARDED} tbody tr")
            await page.click("Next", "#discarded button")
            await page.has(10 - redelivered, f"{DISCARDED} tbody tr")
            await page.fill("#discarded input", f"ORD-{redelivered}")
            await page.has(1, f"{DISCARDED} tbody tr")
            await page.click("OrderPlaced", f"{DISCARDED} td")
            await page.shows("spam", f"{DISCARDED} pre")
            await page.fits("discarded-events")
            await sound(browser, project.url)
            await page.click("Redeliver", f"{DISCARDED} button")
            await page.click("Redeliver event", "dialog button")
            await page.shows("added to the queue", "dialog .good")
            await page.click("Close", "dialog button")
            await project.received("orders", redelivered + 1)
            await page.shows("Nothing matches", "#discarded")


async def check_a_subscription_without_a_worker_is_not_green(browser, program, pictures):
    async with Project(program, ["orders"]) as project:
        for page in pages(browser, project.url, pictures):
            set_heartbeat(project, "orders", "1 hour")
            await page.open("subscription/orders")
            await page.shows("delivering", f"{STATE}.good")
            await page.shows("handled", TYPES)
            set_heartbeat(project, "orders", "-1 minute")
            await page.shows("No worker is running", ".notice")
            await page.shows("no worker", f"{STATE}.warn")
            await page.shows("no worker", TYPES)
            await page.has(0, "main .good")
            await page.fits("subscription-without-worker")
            await page.open("subscriptions")
            await page.shows("no worker", "td .tag.warn")
            await page.fits("subscriptions-without-worker")
            await page.open("")
            await page.shows("no worker", ".box.subscription")
            await page.shows("orders (no worker)", ".flow .types")


async def check_a_discard_is_refused_after_a_worker_has_handled_the_event(browser, program, pictures):
    async with Project(program, ["orders"]) as project:
        key = "k" * 250
        for page in pages(browser, project.url, pictures):
            project.send("orders", "order", [key])
            await project.received("orders", 1)
            project.fail("orders", key, "declined " * 300)
            await page.open("subscription/orders")
            await page.shows("The key is shortened to 200 characters", FAILING)
            await page.shows("Only the first 2,000 characters of the error are stored", FAILING)
            await page.click("kkk", f"{FAILING} a")
            await page.shows("OrderPlaced", ".story")
            await page.open("subscription/orders")
            await page.click("Discard", f"{FAILING} button")
            project.sql("orders", "update pillion.received_events set retry_at = now()")
            assert project.sql("orders", "select type from pillion.received_events_take()") == "OrderPlaced"
            await page.click("Discard event")
            await page.shows("the event has been handled in the meantime", "dialog .bad")
            await page.fits("discard-refused")
            await page.click("Close", "dialog button")
            await page.shows("No event is failing")
        browser.expect("409")


async def check_an_unreachable_database_is_reported_under_dev(browser, program, pictures):
    async with Project(program, ["orders", "payments"]) as project:
        project.schedule("payments", ["42"])
        await until("the timer", lambda: project.api("connector", name="payments")["schedule"]["waiting"] == 1)
        project.sql("orders", "alter database payments allow_connections false")
        project.sql("orders", "select pg_terminate_backend(pid) from pg_stat_activity where datname = 'payments'")
        for page in pages(browser, project.url, pictures):
            await page.open("subscription/payments")
            await page.shows("not currently accepting connections", ".notice.bad")
            assert "standby" not in "".join(await page.texts("main"))
            await page.fits("subscription-unreachable")
            await page.open("connector/payments")
            await page.shows("not currently accepting connections", ".notice.bad")
            await page.shows("its events are not counted or listed", "#timers")
            assert (await page.texts("#timers .tile b"))[0] == "–"
        status = json.loads(project.paste("pillion status --json"))
        assert status["subscriptions"][1]["state"] == "waiting" and status["connectors"][1]["lagSeconds"] is None
        project.sql("orders", "alter database payments allow_connections true")
        await until("the delivery", lambda: project.api("subscription", name="payments")["state"] == "delivering")
        await page.shows("42", TIMERS)
        for status in ["502", "503"]:
            browser.expect(status)


async def check_scheduled_events_are_paged_and_follow_a_change_of_their_time(browser, program, pictures):
    async with Project(program, ["orders"]) as project:
        configuration = project.directory / "pillion.toml"
        configuration.write_text(configuration.read_text() + RECURRING)
        await project.restart()
        project.schedule("orders", [f"ORD-{number}" for number in range(60)])
        for year, page in enumerate(pages(browser, project.url, pictures), 2098):
            await page.open("connector/orders")
            await page.shows("monthly_invoices", "#recurring")
            await page.shows(":00", "#recurring")
            await page.click("Next", "#timers button")
            await page.has(10, f"{TIMERS} tbody tr")
            await page.fill("#timers .events input", "ORD-7")
            await page.has(1, f"{TIMERS} tbody tr")
            await page.click("PaymentTimedOut", f"{TIMERS} td")
            await page.shows("Due at", f"{TIMERS} .details")
            move = f"update pillion.scheduled_events set deliver_at = '{year}-06-15' where aggregateid = 'ORD-7'"
            project.sql("orders", move)
            await page.shows(f"{year}-06-1", f"{TIMERS} .details")
            await page.fits("scheduled-and-recurring-events")
