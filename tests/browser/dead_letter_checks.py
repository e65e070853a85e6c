"""The dead letters of a connector and of a share group."""

from checks import sound
from chromium import until
from management_checks import WRITES
from page import pages
from subscription_checks import HOSTILE, database

from pillion import Pillion

LETTERS = "[aria-label='Dead letters']"
INSERT = "insert into outbox (id, aggregatetype, aggregateid, type, payload)"
# Fails the requests for dead letters while `window.isBroken` is set.
BREAKABLE = """
  const realFetch = fetch;
  window.fetch = async (path, options) => {
    const response = await realFetch(path, options);
    if (!window.isBroken || !path.startsWith("api/dead-letters")) return response;
    return Response.json({ error: "the broker is down" }, { status: 502, headers: response.headers });
  };
"""


def expect_refusal(browser, status):
    assert str(status) in browser.errors.pop()


async def until_open(pillion, count):
    await until("the letters", lambda: pillion.run("dead-letter", "list", "--state=open", "-J").count("\n") == count)


async def value_of(browser, name):
    return await browser.evaluate(f"document.querySelector('dialog [name={name}]').value")


async def check_a_connectors_dead_letter_is_dismissed_corrected_and_replayed(browser, program, pictures):
    async with Pillion(program, "dev", "--set=on.error=dead-letter", *WRITES) as pillion:
        sql = await database(pillion)
        for number, page in enumerate(pages(browser, pillion.url, pictures), 1):
            sql(f"""{INSERT} values (gen_random_uuid(), 'Order Line', '{HOSTILE}', 'Added', '{{"total": 1}}')""")
            await until_open(pillion, 1)
            await page.open("")
            await page.open("topic/outbox.dead-letter/dead-letters")
            await page.click("Replay in default", f"{LETTERS} a")
            await page.shows("Retained WAL")
            await page.shows(f"1 of {number} open")
            await page.shows(HOSTILE, LETTERS)
            await page.shows("Added", LETTERS)
            await page.fits("dead-letters")
            await page.click("Dismiss", f"{LETTERS} button")
            await page.click("Dismiss letter")
            await page.shows("dismissed", LETTERS)
            await page.click("Replay", f"{LETTERS} button")
            await page.click("Replay now")
            await page.shows("would fail again unless you correct its aggregatetype", "dialog .bad")
            expect_refusal(browser, 400)
            await page.fill("dialog [name=aggregatetype]", "order")
            await page.fill("dialog [name=payload]", "{")
            await page.click("Replay now")
            await page.shows("PostgreSQL rejected the replay: invalid input syntax for type json", "dialog .bad")
            expect_refusal(browser, 400)
            await page.fill("dialog [name=payload]", "2")
            await page.fits("replay-dead-letter")
            await page.click("Replay now")
            await page.shows("The event was published to outbox.event.order.", "dialog .good")
            await page.click("Close")
            await page.has(0, f"{LETTERS} button")
            assert sql("select count(*) from outbox where aggregatetype = 'order' and payload = '2'") == str(number)
            await sound(browser, pillion.url)


async def check_a_dead_letters_form_shows_what_it_sends_and_the_later_events(browser, program, pictures):
    async with Pillion(program, "dev", "--set=on.error=dead-letter") as pillion:
        sql = await database(pillion)
        for page in pages(browser, pillion.url, pictures):
            key = page.screen
            sql(f"{INSERT} values (gen_random_uuid(), 'no topic', '{key}', 'Placed', '1')")
            sql(f"{INSERT} values (gen_random_uuid(), 'order', '{key}', 'Cancelled', '0')")
            await until(
                "the later event",
                lambda key=key: sql(f"select count(*) from received_events where key = '{key}'") == "1",
            )
            placed = f"aggregateid = '{key}' and type = 'Placed'"
            sql(f"update outbox set aggregatetype = 'order', payload = '999' where {placed}")
            await page.open("")
            await page.open("connector/default")
            await page.click("Replay", f"{LETTERS} button")
            await page.shows("Replay Placed", "dialog h2")
            await page.shows("after 1 later event with its key: Cancelled in outbox.event.order", "dialog")
            assert await value_of(browser, "payload") == "999"
            await page.fits("replay-overtaken")

            sql(f"update outbox set payload = '5' where {placed}")
            await page.click("Replay now")
            await page.shows("has been changed or deleted since its values were shown", "dialog .bad")
            expect_refusal(browser, 409)
            await page.click("Close")
            await page.click("Replay", f"{LETTERS} button")
            await page.has(1, "dialog")
            assert await value_of(browser, "payload") == "5"
            await page.click("Replay now")
            await page.shows("The event was published", "dialog .good")
            received = (
                f"select string_agg(payload::text, ',') from received_events where key = '{key}' and type = 'Placed'"
            )
            assert await until("the delivery", lambda query=received: sql(query)) == "5"


async def check_an_oversized_dead_letter_is_explained_and_fails_again(browser, program, pictures):
    async with Pillion(program, "dev", "--set=on.error=dead-letter") as pillion:
        sql = await database(pillion)
        sql(f"{INSERT} values (gen_random_uuid(), 'order', '1', 'Placed', to_jsonb(repeat('x', 1500000)))")
        await until_open(pillion, 1)
        desktop, phone = pages(browser, pillion.url, pictures)
        await desktop.open("connector/default")
        await desktop.shows("no complete copy of payload", LETTERS)
        await desktop.click("Replay", f"{LETTERS} button")
        await desktop.shows("The value has 1.43 MiB, which is too large to edit here", "dialog")
        await desktop.click("Replay now")
        await desktop.shows("would fail again: a record of", "dialog .bad")
        expect_refusal(browser, 400)
        assert "later events wait" not in (await desktop.texts("dialog"))[0], "this connector writes a dead letter"
        # No check can foresee the effect of a trigger.
        sql("""create function enlarge() returns trigger language plpgsql
                 as $$ begin new.payload = to_jsonb(repeat('x', 1500000)); return new; end $$;
               create trigger enlarge before insert on outbox for each row execute function enlarge()""")
        await desktop.fill("dialog [name=payload]", "2")
        await desktop.click("Replay now")
        await desktop.shows("The event failed again, and is now dead letter 0:", "dialog .bad")
        await desktop.click("Close")
        await desktop.shows("The event first failed as letter 0:0", LETTERS)
        await desktop.shows("failed again", f"{LETTERS} .tag.bad")
        assert (await desktop.texts(".tile b"))[1] == "0", "dead letters are not published events"
        await desktop.fits("letters-failed-again")

        sql("drop trigger enlarge on outbox; delete from outbox")
        await phone.open("")
        await phone.open("connector/default")
        await phone.click("Replay", f"{LETTERS} button")
        await phone.shows("does not have this value in full, and its original is gone", "dialog")
        await phone.fits("replay-lost-payload")
        await phone.fill("dialog [name=payload]", "3")
        await phone.click("Replay now")
        await phone.shows("The event was published", "dialog .good")


async def check_dead_letters_are_searched_and_paged_and_say_when_they_are_stale(browser, program, pictures):
    async with Pillion(program, "dev", "--set=on.error=dead-letter") as pillion:
        sql = await database(pillion)
        sql(f"""{INSERT} select gen_random_uuid(), 'no topic', 'customer-order-' || number, 'Placed', '1'
                from generate_series(1, 45) number""")
        await until_open(pillion, 45)
        await browser.send("Page.addScriptToEvaluateOnNewDocument", source=BREAKABLE)
        for page in pages(browser, pillion.url, pictures):
            await page.open("")
            await page.click("Resolve them in the connector's list of dead letters", ".problem a")
            await page.shows("1 to 20 of 45", ".letters")
            assert (await page.texts(f"{LETTERS} .letter-key a"))[0] == "customer-order-1"
            assert (
                await browser.evaluate("document.querySelector('.letters .letter-key a').getClientRects().length") == 1
            )
            await page.fits("letters-many")
            for shown in ["21 to 40 of 45", "41 to 45 of 45"]:
                await page.click("Next", ".letters button")
                await page.shows(shown, ".letters")
            await page.shows("customer-order-45", LETTERS)
            await page.fill(".letters input[type=search]", "ORDER-33")
            await page.has(1, f"{LETTERS} tbody tr")
            await page.shows("customer-order-33", LETTERS)

        await browser.evaluate("window.isBroken = true")
        await page.shows("The broker is down. The data below is from", ".refusal")
        pillion.run("dead-letter", "dismiss", "--all")
        await browser.evaluate("window.isBroken = false")
        await page.shows("0 of 45 open")
        await page.has(0, ".refusal")


async def check_a_letter_that_another_operator_has_closed_is_not_changed(browser, program, pictures):
    async with Pillion(program, "dev", "--set=on.error=dead-letter") as pillion:
        sql = await database(pillion)
        sql(f"{INSERT} values (gen_random_uuid(), 'no topic', '1', 'Placed', '1')")
        await until_open(pillion, 1)
        page = pages(browser, pillion.url, pictures)[0]
        await page.open("connector/default")
        await page.click("Replay", f"{LETTERS} button")
        await page.has(1, "dialog")
        await page.fill("dialog [name=aggregatetype]", "order")
        pillion.run("dead-letter", "dismiss", "0:0")
        await page.click("Replay now")
        await page.shows("This dead letter is already dismissed, so nothing was done.", "dialog .bad")
        expect_refusal(browser, 409)
        assert sql("select aggregatetype from outbox") == "no topic"


async def check_captured_tables_are_searched_and_paged(browser, program, pictures):
    async with Pillion(program, "dev") as pillion:
        sql = await database(pillion)
        url = await pillion.find("out", r"^PostgreSQL\s+(\S+)")
        sql("".join(f"create table part_{number:03} (id int primary key);" for number in range(105)))
        capture = "--postgres", url, "--auto-init", "--capture", "tables", "--table", r"public\.part_.*"
        settings = "--set=slot.name=rows", "--set=publication.name=rows", "--set=snapshot.mode=no_data"
        async with Pillion(program, "run", *capture, *settings) as tables:
            for page in pages(browser, tables.url, pictures):
                await page.open("")
                await page.open("connector/default")
                await page.shows("1 to 100 of 105", ".captured")
                await page.click("Next", ".captured button")
                await page.has(5, "[aria-label='Captured tables'] tbody tr")
                await page.fill(".captured input[type=search]", "part_042")
                await page.has(1, "[aria-label='Captured tables'] tbody tr")
                await page.fits("captured-tables-search")
            await browser.send("Page.navigate", url="about:blank")
        browser.errors[:] = [error for error in browser.errors if "/readyz" not in error]


async def check_a_share_groups_dead_letter_is_replayed(browser, program, pictures):
    async with Pillion(program, "broker", *WRITES) as pillion:
        pillion.run("topic", "create", "jobs")
        pillion.run("topic", "create", "dlq.jobs", "--config", "errors.deadletterqueue.group.enable=true")
        settings = [
            "errors.deadletterqueue.topic.name=dlq.jobs",
            "errors.deadletterqueue.copy.record.enable=true",
            "share.auto.offset.reset=earliest",
            "share.isolation.level=read_committed",
        ]
        pillion.run("group", "config", "workers", *[f"--set={setting}" for setting in settings])
        pillion.run("produce", "jobs", "--key", "42", given="0\n")
        for number, page in enumerate(pages(browser, pillion.url, pictures)):
            assert (
                pillion.run("consume", "jobs", "--share-group", "workers", "-n", "1", "--ack", "reject")
                == f"{number}\n"
            )
            await until(
                "the letter",
                lambda: "workers" in pillion.run("dead-letter", "list", "--topic", "dlq.jobs", "--state", "open"),
            )
            await page.open("topic/dlq.jobs")
            await page.click("Dead letters")
            await page.shows("Offset rejected by client.", LETTERS)
            await page.fits("share-dead-letters")
            await page.click("Replay", f"{LETTERS} button")
            await page.has(1, "dialog")
            assert await value_of(browser, "payload") == str(number)
            await page.fill("dialog [name=payload]", str(number + 1))
            await page.click("Replay now")
            await page.shows("The event was published to jobs.", "dialog .good")
            await page.has(0, f"{LETTERS} button")
