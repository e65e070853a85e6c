"""The overview's list of problems."""

import json

from checks import sound
from flow_checks import fits
from management_checks import WRITES
from page import pages
from subscription_checks import HOSTILE, database

from pillion import Pillion

COMMAND = f"""pillion group delete 'it'\\''s  `a` "b" {HOSTILE}'"""
# Gives the overview nine kinds of problems, whose causes change with every response.
NINE_KINDS = """
  const realFetch = fetch;
  window.responses = 0;
  window.names = ["b", "c"];
  window.fetch = async (path, options) => {
    const response = await realFetch(path, options);
    if (path !== "api/overview") return response;
    const detail = 'key "`pillion x`" has waited for ' + ++responses + " s; see `pillion status`";
    const problems = [..."123456789"].flatMap((code) => names.map((name) => (
      { code, severity: "critical", summary: `kind ${code}`, subject: { kind: "group", name }, detail, fix: FIX })));
    return Response.json({ ...await response.json(), problems }, { headers: response.headers });
  };
""".replace("FIX", json.dumps(f"Run `{COMMAND}`."))


async def check_the_overview_shows_no_problem_and_then_several(browser, program, pictures):
    async with Pillion(program, "dev", "--set=on.error=dead-letter", *WRITES) as pillion:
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
            await page.has(3, ".problem")
            for title in await page.texts(".problem summary b"):
                await page.click(title, ".problem summary")
            await page.shows("known_type", ".problem.warn")
            await page.shows(HOSTILE, ".problem.bad:first-child")
            await browser.wait("document.querySelector('#ready').textContent === 'Critical problem'")
            await page.fits("problems-several")
            await sound(browser, pillion.url)
            await page.click("Dismiss", ".problem button")
            await page.click("Dismiss", "dialog button")
            await page.has(2, ".problem")
            assert not entry.exists()


async def check_folded_problems_keep_their_state_and_the_selection(browser, program, pictures):
    async with Pillion(program, "dev") as pillion:
        await pillion.insert(["{}"])
        await browser.send("Page.addScriptToEvaluateOnNewDocument", source=NINE_KINDS)
        for page in pages(browser, pillion.url, pictures):
            await page.open("")
            await page.shows("outbox.event.order", ".flow")
            assert await browser.evaluate(
                "document.querySelector('.flow').getBoundingClientRect().bottom < innerHeight"
            )
            await fits(page, "problems-folded")
            await page.click("Show 10 more problems (10 critical)")
            await page.has(9, ".problem")
            await page.click("Kind 2 (2)", "summary")
            assert await page.texts(".problem code") == ["pillion status", COMMAND] * 2
            await page.click("", ".command button")
            assert await browser.evaluate("String(getSelection())") == COMMAND
            await page.click("", ".problem p:first-of-type .command button")
            await browser.evaluate("window.names = ['c', 'a', 'b']")
            await page.shows("Kind 2 (3)", "[open] summary")
            assert await page.texts(".problem article a") == ["Group c", "Group a", "Group b"]
            assert await browser.evaluate("String(getSelection())") == "pillion status"
            await fits(page, "problems-open")
