"""The dead letters of a connector and of a share group."""

from checks import sound
from chromium import until
from management_checks import WRITES
from page import pages
from subscription_checks import HOSTILE, database

from pillion import Pillion

LETTERS = "[aria-label='Dead letters']"


async def check_a_connectors_dead_letter_is_dismissed_corrected_and_replayed(browser, program, pictures):
    async with Pillion(program, "dev", "--set=on.error=dead-letter", *WRITES) as pillion:
        sql = await database(pillion)
        for number, page in enumerate(pages(browser, pillion.url, pictures), 1):
            sql(f"""insert into outbox (id, aggregatetype, aggregateid, type, payload)
                    values (gen_random_uuid(), 'Order Line', '{HOSTILE}', 'Added', '{{"total": 1}}')""")
            await until("the letter", lambda: HOSTILE in pillion.run("dead-letter", "list", "--state", "open"))
            await page.open("")
            await page.open("topic/outbox.dead-letter/dead-letters")
            await page.click("Replay in default", f"{LETTERS} a")
            await page.shows("Retained WAL")
            await page.shows(f"1 of {number} open")
            await page.shows(HOSTILE, LETTERS)
            await page.fits("dead-letters")
            await page.click("Dismiss", f"{LETTERS} button")
            await page.click("Dismiss letter")
            await page.shows("dismissed", LETTERS)
            await page.click("Replay", f"{LETTERS} button")
            await page.fill("dialog [name=aggregatetype]", "order")
            await page.fill("dialog [name=payload]", "{")
            await page.click("Replay now")
            await page.shows("json", "dialog .bad")
            assert "502" in browser.errors.pop()
            await page.fill("dialog [name=payload]", "2")
            await page.fits("replay-dead-letter")
            await page.click("Replay now")
            await page.has(number, f"{LETTERS} .tag.good")
            await page.has(0, f"{LETTERS} button")
            assert sql("select count(*) from outbox where aggregatetype = 'order' and payload = '2'") == str(number)
            await sound(browser, pillion.url)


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
            await page.fill("dialog [name=payload]", str(number + 1))
            await page.click("Replay now")
            await page.has(number + 1, f"{LETTERS} .tag.good")
