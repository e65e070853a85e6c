"""Opens every view at each screen size, and fails if the router has a view that was not opened."""

import re
import urllib.request

from checks import order_service, sound
from chromium import PATIENCE, until
from management_checks import TOPIC, WRITES
from page import pages
from subscription_checks import database
from trace_checks import export

from pillion import Pillion

# Each route, and a text that it shows once its data has arrived.
VIEWS = {
    "": "billing",
    "topics": TOPIC,
    f"topic/{TOPIC}": "OrderPlaced",
    f"topic/{TOPIC}/consumers": "billing",
    f"topic/{TOPIC}/partitions": "End offset",
    f"topic/{TOPIC}/configuration": "7 days",
    "topic/jobs/message/0/0": "resize",
    "topic/dlq.jobs/dead-letters": "dlq.jobs",
    "timeline/42": "OrderPlaced",
    "groups": "No members",
    "group/billing": "and no members",
    "group/workers": "in backoff",
    "connectors": "streaming",
    "connector/default": "public.outbox",
    "subscriptions": "dev",
    "subscription/dev": "No event is failing",
    "traces": "POST /orders",
    f"traces/{'01' * 16}": "outbox relay",
    "sagas": "stuck",
    "saga/01980000-0000-7000-8000-000000000001": "needs an operator",
    "access": "no authorizer",
    "broker": "num.partitions",
    "replicas": "not a member",
    "missing": "Page not found",
}


def view_functions(url):
    """The imported functions that the router calls."""
    with urllib.request.urlopen(f"{url}/app.js", timeout=PATIENCE) as response:
        source = response.read().decode()
    imported = {name for names in re.findall(r"^import \{ (.*) \}", source, re.MULTILINE) for name in names.split(", ")}
    router = re.search(r"^function find\(.*?^}", source, re.MULTILINE | re.DOTALL).group()
    return imported & set(re.findall(r"(\w+)\(", router))


async def called_functions(browser):
    scripts = (await browser.send("Profiler.takePreciseCoverage"))["result"]
    return {one["functionName"] for script in scripts for one in script["functions"] if one["ranges"][0]["count"]}


def fail_a_job(pillion):
    pillion.run("topic", "create", "jobs", "--partitions", "1")
    pillion.run("topic", "create", "dlq.jobs", "--config", "errors.deadletterqueue.group.enable=true")
    pillion.run("produce", "jobs", given="resize\n")
    settings = [
        "share.auto.offset.reset=earliest",
        "share.redelivery.backoff.ms=3600000",
        "errors.deadletterqueue.topic.name=dlq.jobs",
    ]
    pillion.run("group", "config", "workers", *(f"--set={setting}" for setting in settings))
    pillion.run("consume", "jobs", "--share-group", "workers", "--ack", "release", "-n", "1")


async def check_every_view_fits_each_screen(browser, program, pictures):
    with order_service() as service:
        async with Pillion(program, "dev", *WRITES, f"--set=ui.sagas.url={service.url}") as pillion:
            await pillion.insert(['{"total": 1999}'] * 50)
            pillion.run("consume", TOPIC, "--wait", "--group", "billing", "-n", "5")
            fail_a_job(pillion)
            await export(pillion)
            await browser.open(pillion.url)
            await browser.send("Profiler.enable")
            await browser.send("Profiler.startPreciseCoverage", callCount=True)
            faults = []
            for page in pages(browser, pillion.url, pictures):
                unopened = view_functions(pillion.url)
                assert "overview" in unopened, "the router was not found in app.js"
                for route, text in VIEWS.items():
                    await page.open(route)
                    await page.shows(text)
                    faults += await page.texts(".refusal")
                    faults += await page.faults("view-" + (re.sub(r"\W", "-", route) or "overview"))
                    await sound(browser, pillion.url)
                    unopened -= await called_functions(browser)
                faults += [f"add a route for {name}() to VIEWS" for name in unopened]
            assert not faults, "\n".join(faults)
            await browser.send("Page.navigate", url="about:blank")


async def check_a_group_links_to_its_unfinished_records(browser, program, pictures):
    async with Pillion(program) as pillion:
        pillion.run("produce", "orders", given="fine\npoison\nlater\n")
        pillion.run("consume", "orders", "--group", "billing", "-n", "1")
        pillion.run("topic", "create", "spread", "--partitions", "2")
        pillion.run("produce", "spread", "-p", "0", given="read\n")
        pillion.run("consume", "spread", "--group", "mailer", "-n", "1")
        pillion.run("produce", "spread", "-p", "1", given="unread\n")
        fail_a_job(pillion)
        for page in pages(browser, pillion.url, pictures):
            await page.open("group/billing")
            await page.shows("lag of 2 offsets", ".notice")
            assert not {"Connectors", "Traces", "Sagas", "Users"} & set(await page.texts("nav a"))
            await page.click("1 →")
            await page.shows("poison", "tbody tr:first-child")
            await page.open("group/mailer")
            await page.shows("lag of 1 offset", ".notice")
            await page.fits("group-uncommitted")
            await page.click("none →")
            await page.shows("unread", "tbody tr:first-child")
            await page.open("group/workers")
            await page.shows("dlq.jobs", ".facts a")
            await page.click("0", "[aria-label='Records in flight'] a")
            await page.shows("resize", "pre")


async def check_topics_are_sorted_across_pages(browser, program, pictures):
    async with Pillion(program) as pillion:
        pillion.run("topic", "create", *(f"idle-{number}" for number in range(101)), "small")
        pillion.run("produce", "large", given="x" * 100_000 + "\n")
        page = pages(browser, pillion.url, pictures)[0]
        await page.open("topics?sort=size")
        await page.shows("large", "tbody tr:first-child")
        await page.fill("[name=sort]", "rate")
        await page.shows("idle-0", "tbody tr:first-child")
        pillion.run("produce", "small", given="x\n")
        await page.shows("small", "tbody tr:first-child")


async def check_users_and_acls_are_listed(browser, program, pictures):
    settings = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "sasl.scram.users=alice=hunter2",
        "super.users=User:ANONYMOUS",
        "ui.login=false",
    ]
    async with Pillion(program, "broker", *(f"--set={setting}" for setting in settings)) as pillion:
        pillion.run("acl", "grant", "alice", "--produce", "outbox.event.*", "--host", "192.0.2.1")
        pillion.run("acl", "grant", "<img src=x>", "--consume", "payments", "--group", "billing")
        for page in pages(browser, pillion.url, pictures):
            await page.open("")
            await page.click("Users", "nav a")
            await page.shows("SCRAM-SHA-")
            await page.shows("write, create, describe")
            await page.fits("access")
            await sound(browser, pillion.url)
            assert "hunter2" not in await browser.evaluate("fetch('api/users').then((response) => response.text())")
            await page.fill("main [type=search]", "billing")
            await page.has(1, "tbody tr")


async def check_a_failed_connector_and_captured_tables_fit(browser, program, pictures):
    async with Pillion(program, "dev", "--set=on.failure=pause", "--set=on.error=stop") as pillion:
        sql = await database(pillion)
        url = await pillion.find("out", r"^PostgreSQL\s+(\S+)")
        sql("create table customer_addresses (id int primary key); insert into customer_addresses values (1)")
        capture = "--postgres", url, "--auto-init", "--capture", "tables", "--table", "customer_addresses"
        async with Pillion(program, "run", *capture, "--set=slot.name=rows", "--set=publication.name=rows") as tables:
            await until("the snapshot", lambda: "customer_addresses" in tables.run("topic", "list"))
            sql("insert into outbox values (gen_random_uuid(), 'Order Line', '1', 'Added')")
            for process, name, text in [(tables, "tables", "1 row"), (pillion, "failed", "failed, retrying")]:
                for page in pages(browser, process.url, pictures):
                    await page.open("connector/default")
                    await page.shows(text)
                    await page.fits(f"connector-{name}")
                    await page.open("")
                    assert "paused" not in str(await page.texts("main"))
                    await page.fits(f"overview-{name}")
            await browser.send("Page.navigate", url="about:blank")
        browser.errors[:] = [error for error in browser.errors if "/readyz" not in error]
