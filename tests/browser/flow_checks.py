"""A project in the console: its flow, the events that wait, and their senders."""

import json

from checks import sound
from chromium import until
from page import pages
from project import Project
from subscription_checks import FAILING, HOSTILE

PENDING = "[aria-label='Pending events']"
TIMERS = "[aria-label='Scheduled events']"
ERROR = f"CardDeclined: {HOSTILE}\n" + "    at Payments.charge(Payments.java:42)\n" * 15 + "Caused by: the last line"


async def fits(page, name):
    for scheme in ["dark", "light"]:
        await page.browser.colours(scheme)
        await page.fits(f"{name}-{scheme}")
    await sound(page.browser, page.url)


def destinations(project):
    flow = project.api("flow")
    return {
        one["name"]: [flow["topics"][index].removeprefix("outbox.event.") for index in one["topics"]]
        for one in flow["connectors"]
    }


def senders(project, key):
    return [event["sender"] for event in project.api("timeline", q=key)["events"]]


async def check_the_flow_of_one_service_leads_to_its_waiting_events(browser, program, pictures):
    async with Project(program, ["orders"]) as project:
        keys = [f"ORD-{number}" for number in range(60)]
        project.send("orders", "order", [HOSTILE, HOSTILE], f"Placed{HOSTILE}")
        project.send("orders", "order", keys)
        project.schedule("orders", [*keys, HOSTILE], HOSTILE)
        await project.received("orders", 62)
        project.fail("orders", HOSTILE, ERROR)
        project.run("consume", "outbox.event.order", "--group", HOSTILE, "--count", "1")
        for page in pages(browser, project.url, pictures):
            await page.open("")
            await page.shows("1 failing", ".box.subscription")
            await page.shows(HOSTILE, ".box.group")
            await page.shows("outbox.event.order", ".flow a")
            await fits(page, "flow-one")
            await page.click("1 failing", ".flow a")
            await page.shows(f"Placed{HOSTILE}", FAILING)
            assert await page.texts(f"{FAILING} pre") == [ERROR]
            await page.shows("blocked", f"{PENDING} tr:nth-child(2)")
            await fits(page, "failing-event")
            await finds_one_key(page, PENDING, "ORD-59")
            await page.open("")
            await page.click("62 pending", ".flow a")
            await browser.wait("scrollY > 0")
            await fits(page, "pending-events")
            await page.open("")
            await page.click("61 scheduled events", ".flow a")
            await page.shows(HOSTILE, f"{TIMERS} tr:first-child a")
            await browser.wait("scrollY > 0")
            await fits(page, "timers")
            await finds_one_key(page, TIMERS, "ORD-0")
            await page.click("ORD-0", f"{TIMERS} a")
            await page.has(2, ".sender a[href='#/connector/orders']")
            await fits(page, "timeline-sender")


async def finds_one_key(page, table, key):
    """The key is beyond the end of the list."""
    await page.has(50, f"{table} tbody tr")
    assert key not in await page.texts(f"{table} a")
    search = f".events:has({table}) input[type=search]"
    await page.fill(search, "it's \\ absent")
    await page.shows("Nothing matches")
    await page.fill(search, key)
    await page.has(1, f"{table} tbody tr")
    await page.shows(key, table)


async def check_the_flow_of_twenty_services_stays_on_the_first_screen(browser, program, pictures):
    services = [f"service{number:02}" for number in range(20)]
    async with Project(program, services[:2], "--set=on.error=dead-letter") as project:
        project.shell(f"rm pillion.toml && pillion init {' '.join(services)}")
        await project.restart()
        for service in services:
            project.send(service, service, [HOSTILE])
        for service in services[11:]:
            await project.received(service, 20)
            project.fail(service, HOSTILE, ERROR)
        project.send(services[7], "no topic", ["1"])
        # A listing updates the count, which is otherwise slow to follow on a busy machine.
        await until("the letter", lambda: project.api("dead-letters", connector=services[7])["open"])
        assert sorted(senders(project, HOSTILE)) == services
        for page in pages(browser, project.url, pictures):
            await page.open("")
            await page.shows("(9)", ".problem summary")
            await page.shows("1 dead letter", ".box.connector:first-child")
            await page.has(1, ".box.subscription")
            await fits(page, "flow-twenty")
            if page.screen == "desktop":
                await page.has(40, ".flow path")
                assert await browser.evaluate(
                    "document.querySelector('.flow').getBoundingClientRect().bottom < innerHeight"
                )
            else:
                await page.click("Show 15 more")
            await page.has(20, ".box.subscription .node")


async def check_the_flow_and_the_senders_outlast_a_restart_and_pruning(browser, program, pictures):
    async with Project(program, ["orders", "payments"]) as project:
        for count, service in enumerate(project.services, 1):
            project.send(service, "order", ["42"])
            await project.received("orders", count)
        project.send("payments", "payment", ["7"])
        await project.received("orders", 3)
        project.run("produce", "outbox.event.order", "--key", "42", "--header", "id=1", given="by hand\n")
        for service in project.services:
            project.sql(service, "delete from pillion.outbox")
        await project.restart()
        assert destinations(project) == {"orders": ["order"], "payments": ["order", "payment"]}
        assert senders(project, "42") == ["orders", "payments", None]
        assert "  from payments\n" in project.paste("pillion timeline 7")


async def check_the_flow_and_the_senders_come_from_the_outbox_without_progress(browser, program, pictures):
    settings = ["--set=delivery=at-least-once", "--set=on.gap=stop", "--set=outbox.retention.ms=-1"]
    async with Project(program, ["orders"], *settings) as project:
        project.send("orders", "order", ["42"])
        await project.received("orders", 1)
        await project.restart()
        await until("the topic", lambda: destinations(project) == {"orders": ["order"]})
        assert set(senders(project, "42")) == {"orders"}


async def check_the_overview_shows_the_services_first_and_nothing_internal(browser, program, pictures):
    async with Project(program, ["orders", "payments"]) as project:
        project.send("orders", "order", ["42"])
        await project.received("payments", 1)
        await until("the groups", lambda: project.run("group", "list").count("pillion-subscription-") == 2)
        assert "pillion-subscription-" not in project.paste("pillion status")
        assert "pillion-subscription-payments" in project.paste("pillion status --all")
        for page in pages(browser, project.url, pictures):
            await page.open("")
            await page.shows("1 pending", ".flow")
            await page.shows("1 partition", "[aria-label=Broker]")
            assert await page.texts("main section:not([hidden]) > h2") == ["Subscriptions", "Connectors", "Broker"]
            assert "pillion-subscription-" not in "".join(await page.texts("main"))
            await fits(page, "overview-project")
            await page.open("groups")
            await page.shows("0 groups")
            await page.click("Show the internal groups of subscriptions", "main label")
            await page.shows("internal", "td .tag")
            await fits(page, "groups-internal")


async def stage_a_shop(project):
    orders = [f"ORD-{number}" for number in range(70, 82)]
    project.send("orders", "order", [*orders, "ORD-77", "ORD-77"])
    project.send("payments", "payment", orders[:7], "PaymentTaken")
    project.send("payments", "refund", orders[:1], "PaymentRefunded")
    project.send("shipping", "shipment", orders[1:7], "OrderShipped")
    project.schedule("orders", orders[7:])
    project.send("shipping", "no topic", ["ORD-76"], "LabelPrinted")
    for service in project.services:
        await project.received(service, 28)
        project.sql(service, f"delete from pillion.received_events where key <> 'ORD-77' or '{service}' <> 'payments'")
    project.fail("payments", "ORD-77", ERROR)
    project.run("consume", "outbox.event.shipment", "--group", "mailer", "--count", "4")


async def check_the_flow_of_a_new_project_leads_to_retry_discard_and_replay(browser, program, pictures):
    """The README shows the top of the picture flow-shop-light-desktop.png."""
    async with Project(program, ["orders", "payments", "shipping"], "--set=on.error=dead-letter") as project:
        await stage_a_shop(project)
        for page in reversed(pages(browser, project.url, pictures)):
            await page.open("")
            await page.shows("1 dead letter", ".flow")
            await page.shows("1 failing", ".flow")
            await page.has(2, ".problem")
            await fits(page, "flow-shop")
        await page.click("1 failing", ".flow a")
        await page.click("Retry", f"{FAILING} button")
        await page.click("Retry now")
        await page.click("Close", "dialog button")
        await page.shows("is ready for a worker", FAILING)
        await page.click("Discard", f"{FAILING} button")
        await page.click("Discard event")
        await page.has(2, f"{PENDING} tbody tr")
        await page.open("")
        await page.click("1 dead letter", ".flow a")
        await page.click("Replay", ".letters button")
        await page.has(1, "dialog [name=aggregatetype]")
        await page.fill("dialog [name=aggregatetype]", "shipment")
        await page.click("Replay now")
        await project.received("orders", 1)
        await page.open("topic/outbox.event.order")
        await page.shows("Read-only")
        await page.open("group/pillion-subscription-orders")
        await page.has(1, ".command code")
        assert "outbox.event.order" in project.paste((await page.texts(".command code"))[0])
        for name in ["it's", "a  b", "$(x) `y`", HOSTILE]:
            word = await browser.evaluate(f"import('./command.js').then((it) => it.quoted({json.dumps(name)}))")
            assert project.shell(f"printf %s {word}") == name
