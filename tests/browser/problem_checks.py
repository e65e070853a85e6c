"""The overview's list of problems."""

import json

from checks import sound
from management_checks import WRITES
from page import pages
from subscription_checks import HOSTILE, database

from pillion import Pillion


async def check_the_overview_shows_no_problem_and_then_several(browser, program, pictures):
    async with Pillion(program, "dev", *WRITES) as pillion:
        sql = await database(pillion)
        for page in pages(browser, pillion.url, pictures):
            await page.open("")
            await page.shows("No problems.")
            await page.fits("problems-none")
        sql("""alter table outbox add constraint known_type check (type <> 'Unknown');
               insert into outbox (id, aggregatetype, aggregateid, type) values (gen_random_uuid(), 'a b', '1', 'E');
               insert into scheduled_events (id, aggregatetype, aggregateid, type, deliver_at)
               values (gen_random_uuid(), 'order', '1', 'Unknown', now())""")
        entry = next(pillion.directory.rglob("meta.properties")).with_name("pillion-loss-0000abcd")
        subject = {"kind": "expired", "topic": "orders", "group": HOSTILE}
        for page in pages(browser, pillion.url, pictures):
            entry.write_text(json.dumps({"version": 1, "subject": subject, "time_ms": 0, "details": [HOSTILE]}))
            await page.open("")
            await page.shows("known_type", ".problem.warn")
            await page.shows(HOSTILE, ".problem.bad:first-child")
            await page.has(3, ".problem")
            await browser.wait("document.querySelector('#ready').textContent === 'Critical problem'")
            await page.fits("problems-several")
            await sound(browser, pillion.url)
            await page.click("Dismiss", ".problem button")
            await page.click("Dismiss", "dialog button")
            await page.has(2, ".problem")
            assert not entry.exists()
