"""The console and `pillion status` show what they cannot know as unknown."""

import json
import urllib.request

from chromium import until
from page import pages
from project import Project

CONNECTORS = "[aria-label='Connectors']"
MISSING = "Subscriptions whose tables cannot be read are missing here: payments."


def metrics(project):
    with urllib.request.urlopen(f"{project.url}/metrics", timeout=10) as response:
        return response.read().decode()


async def check_the_figures_of_an_unreachable_database_are_unknown(browser, program, pictures):
    async with Project(program, ["orders", "payments"]) as project:
        project.sql("orders", "select pillion.received_events_heartbeat('{PaymentTaken}')")
        project.send("orders", "order", ["1"])
        await project.received("payments", 1)
        assert 'pillion_connector_retained_wal_bytes{connector="payments"}' in metrics(project)

        project.sql("orders", "alter database payments allow_connections false")
        project.sql("orders", "select pg_terminate_backend(pid) from pg_stat_activity where datname = 'payments'")
        await until("the outage", lambda: project.api("subscription", name="payments")["pending"] is None)
        project.send("orders", "order", ["2"])
        await until("the backlog", lambda: project.api("subscription", name="payments")["inTopics"])
        assert project.api("subscription", name="payments")["oldestAgeMs"] is None

        for page in pages(browser, project.url, pictures):
            await page.open("")
            await page.shows("unknown", CONNECTORS)
            await page.shows(MISSING)
            await page.fits("outage-overview")
            await page.open("connector/payments")
            await page.shows("waiting for PostgreSQL", ".tiles")
            assert (await page.texts(".tiles .tile b"))[2:4] == ["unknown", "unknown"]

        scrape = metrics(project)
        for name in ["lag_bytes", "lag_seconds", "retained_wal_bytes"]:
            assert f'pillion_connector_{name}{{connector="orders"}}' in scrape
            assert f'pillion_connector_{name}{{connector="payments"}}' not in scrape
        assert 'pillion_connector_state{connector="payments",state="waiting_for_postgres"} 1' in scrape
        await until(
            "a gap in the history",
            lambda: project.api("history")[-1]["connectors"].get("payments", {}).get("retainedBytes") is None,
        )

        status = project.paste("pillion status")
        assert MISSING in status and "waiting for PostgreSQL" in status and "state-unknown" not in status, status
        for code in ["502", "503"]:
            browser.expect(code)


async def check_a_restart_does_not_hide_a_stuck_event_behind_no_problems(browser, program, pictures):
    async with Project(program, ["orders"], "--set=ui.stuck.time.ms=1000") as project:
        project.sql("orders", "select pillion.received_events_heartbeat('{OrderPlaced}')")
        project.send("orders", "order", ["1"])

        def is_listed():
            overview = project.api("overview")
            return any(problem["code"] == "events-unhandled" for problem in overview["problems"])

        def is_listed_or_still_checking():
            overview = project.api("overview")
            assert overview["problems"] or overview["isChecking"], json.dumps(overview)
            return is_listed()

        await until("the problem", is_listed)
        await project.restart()
        assert "no problems" not in project.paste("pillion status")
        page = next(iter(pages(browser, project.url, pictures)))
        await page.open("")
        await page.shows("orders", CONNECTORS)
        assert "No problems" not in (await page.texts("main"))[0]
        await until("the problem's return", is_listed_or_still_checking)
