"""The checks. Each gets a browser of its own."""

import asyncio
import json

from chromium import until
from order_service import OrderService
from page import pages
from pillion import Pillion

HOSTILE = "<img src=x onerror=\"window.hurt=1\"><script>window.hurt=1</script>"
VIEWS = ["#/", "#/topics", "#/groups", "#/connectors", "#/traces", "#/sagas", "#/broker"]


async def sound(browser, base):
    """Nothing was run that is not the page's own, nothing asked of anybody else."""
    assert await browser.evaluate("window.hurt ?? null") is None, "hostile text was run"
    assert await browser.evaluate("document.querySelectorAll('main img, main script, main iframe').length") == 0
    assert await browser.evaluate("window.violations") == []
    asked = [url for url in browser.requests if not url.startswith((base, "about:", "data:"))]
    assert asked == [], f"asked elsewhere: {asked}"


async def shown(browser, url, text=None):
    """A view is there, without a refusal, and says what it should."""
    await browser.open(url)
    if text is not None:
        await browser.wait(f"document.querySelector('main').innerText.includes({json.dumps(text)})", f"{text!r} in {url}")
    refusal = await browser.evaluate("document.querySelector('.refusal')?.textContent ?? null")
    assert refusal is None, f"{url}: {refusal}"


async def picture(browser, pictures, name):
    if pictures:
        await browser.picture(pictures / f"{name}.png")


async def check_a_broker_without_anything_explains_every_view(browser, program, pictures):
    async with Pillion(program) as pillion:
        for view in VIEWS:
            await shown(browser, pillion.url + "/" + view)
            blank = await browser.evaluate("[...document.querySelectorAll('main .empty')].filter((one) => one.offsetParent && one.textContent.trim().length < 20).length")
            assert blank == 0, f"{view} leaves something blank"
            if view in ["#/topics", "#/groups", "#/connectors", "#/traces", "#/sagas"]:
                assert await browser.evaluate("[...document.querySelectorAll('main .empty')].some((one) => one.offsetParent)"), view
            await picture(browser, pictures, f"empty-{view.strip('#/') or 'overview'}")
        await browser.open(pillion.url + "/#/no/such/view")
        assert await browser.evaluate("document.querySelector('h1').textContent") == "Page not found"
        await browser.open(pillion.url + "/#/topic/missing")
        await browser.wait("document.querySelector('.refusal')?.textContent.includes('topic does not exist')")
        await sound(browser, pillion.url)
        # The browser tells of an answer that says "not found"; so it should.
        browser.errors.clear()


async def check_every_view_on_real_data(browser, program, pictures):
    trace = "--set", "ui.trace.url=http://localhost:16686/trace/{traceId}"
    async with Pillion(program, "dev", *trace) as pillion:
        await pillion.insert([json.dumps({"total": 100 + number, "items": ["book", "pen"]}) for number in range(40)])
        pillion.run("topic", "create", "payments", "--partitions", "3")
        lines = "".join(f'{{"amount": {number}, "currency": "EUR"}}\n' for number in range(200))
        pillion.run("produce", "payments", "--header", "traceparent=00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01", given=lines)
        pillion.run("consume", "payments", "--group", "billing", "-n", "150")
        await shown(browser, pillion.url + "/#/", "billing")
        await browser.wait("document.querySelector('#ready').dataset.state === 'yes'")
        await picture(browser, pictures, "overview")
        await shown(browser, pillion.url + "/#/topics", "payments")
        await picture(browser, pictures, "topics")
        await shown(browser, pillion.url + "/#/topic/payments/configuration", "retention.ms")
        await picture(browser, pictures, "topic")
        await shown(browser, pillion.url + "/#/topic/payments/messages?value=amount%22:%20199", "Showing 1 record")
        await picture(browser, pictures, "messages")
        target = await browser.evaluate("document.querySelector('a[href*=\"16686\"]').href")
        assert target == "http://localhost:16686/trace/4bf92f3577b34da6a3ce929d0e0e4736", target
        await browser.evaluate("document.querySelector('tbody a').click()")
        await browser.wait("document.querySelector('main').innerText.includes('\"currency\": \"EUR\"')")
        await picture(browser, pictures, "message")
        await shown(browser, pillion.url + "/#/groups", "billing")
        await picture(browser, pictures, "groups")
        await shown(browser, pillion.url + "/#/group/billing", "payments")
        await picture(browser, pictures, "group")
        await shown(browser, pillion.url + "/#/connectors", "streaming")
        await picture(browser, pictures, "connectors")
        await shown(browser, pillion.url + "/#/connector/default", "public.outbox")
        await browser.wait("document.querySelector('main').innerText.includes('40')")
        await picture(browser, pictures, "connector")
        await shown(browser, pillion.url + "/#/broker", "num.partitions")
        await picture(browser, pictures, "broker")
        await browser.colours("dark")
        for view in ["", "topic/payments/messages", "connector/default"]:
            await shown(browser, f"{pillion.url}/#/{view}")
            await picture(browser, pictures, "dark-" + (view.replace("/", "-") or "overview"))
        await sound(browser, pillion.url)


async def check_a_connector_that_polls_shows_rows_and_no_slot(browser, program, pictures):
    arguments = "--set", "source.mode=polling", "--set", "poll.interval.ms=50"
    async with Pillion(program, "dev", *arguments) as pillion:
        await pillion.insert([json.dumps({"total": number}) for number in range(30)])
        await shown(browser, pillion.url + "/#/connectors", "polling")
        row = await browser.evaluate("document.querySelector('main tbody tr').innerText")
        assert "none" in row, f"no WAL is kept for it: {row}"
        await shown(browser, pillion.url + "/#/connector/default", "Polling")
        await browser.wait("[...document.querySelectorAll('.tile')].some((one) => one.innerText.startsWith('Published') && one.innerText.includes('30'))")
        said = await browser.evaluate("document.querySelector('main').innerText")
        for text in ["polling mode", "Held by", "Unpublished rows", "public.outbox"]:
            assert text in said, f"{text} in {said}"
        for text in ["Replication slot", "does not exist", "Unconfirmed WAL"]:
            assert text not in said, f"{text} in {said}"
        assert await browser.evaluate("document.querySelectorAll('main figure').length") == 1
        await picture(browser, pictures, "connector-polling")
        await browser.size(360, 740)
        await shown(browser, pillion.url + "/#/connector/default", "Polling")
        width = await browser.evaluate("document.documentElement.scrollWidth")
        assert width <= 360, f"it is {width} wide"
        await sound(browser, pillion.url)


async def check_hostile_text_stays_text(browser, program, pictures):
    async with Pillion(program) as pillion:
        pillion.run("topic", "create", "hostile", "--partitions", "1")
        record = f"{HOSTILE}\t{{\"{HOSTILE.replace(chr(34), chr(39))}\": 1}}\n{HOSTILE}\t{HOSTILE}\n"
        pillion.run("produce", "hostile", "--key-separator", "\t", "--header", f"{HOSTILE.replace('=', ' ')}={HOSTILE}", given=record)
        pillion.run("consume", "hostile", "--group", HOSTILE, "-n", "1")
        for view in ["", "topic/hostile/messages", "topic/hostile/message/0/0", "topic/hostile/message/0/1", "groups"]:
            await shown(browser, f"{pillion.url}/#/{view}", "onerror")
            await sound(browser, pillion.url)
        await picture(browser, pictures, "hostile")
        await browser.evaluate("document.querySelector('tbody a').click()")
        await browser.wait("document.querySelector('h1')?.textContent.includes('onerror')")
        await sound(browser, pillion.url)
        escaped = await browser.evaluate(f"encodeURIComponent({json.dumps(HOSTILE)})")
        await browser.open(f"{pillion.url}/#/topic/{escaped}")
        await browser.open(f"{pillion.url}/#/topics?search={escaped}")
        await sound(browser, pillion.url)
        browser.errors.clear()


async def check_json_is_shown_as_it_was_written(browser, program, pictures):
    tokens = [
        "{", '"b"', ":", "9007199254740993", ",", '"2"', ":", "[", "123456789012345678.910", ",", "1E+400", ",", "-0.0", "]", ",",
        '"1"', ":", "{}", ",", '"b"', ":", r'"\u00e9 \/ \" {a: [1, 2]} \\"', "}",
    ]
    lines = [
        "{", '  "b": 9007199254740993,', '  "2": [', "    123456789012345678.910,", "    1E+400,", "    -0.0", "  ],",
        '  "1": {},', f'  "b": {tokens[-2]}', "}",
    ]
    async with Pillion(program) as pillion:
        pillion.run("produce", "numbers", given="".join(tokens) + "\n" + " \t".join(tokens) + "\n")
        for offset in [0, 1]:
            await shown(browser, f"{pillion.url}/#/topic/numbers/message/0/{offset}", f"offset {offset}")
            text = await browser.evaluate("document.querySelector('pre').textContent")
            assert text == "\n".join(lines), text
        await picture(browser, pictures, "exact-json")


async def check_batches_that_are_too_large_are_named(browser, program, pictures):
    async with Pillion(program, "broker", "--set", "memory.budget.bytes=16777216") as pillion:
        for value in ["first", "x" * 700_000, "last"]:
            pillion.run("produce", "large", given=value + "\n")
        await browser.open(pillion.url + "/#/topic/large/messages")
        await browser.wait("document.querySelector('.refusal')?.textContent.includes('1 to 1 of partition 0')")
        assert await browser.evaluate("document.querySelectorAll('tbody tr').length") == 2
        await picture(browser, pictures, "too-large")


async def check_a_progress_topic_offers_no_way_to_produce(browser, program, pictures):
    async with Pillion(program, "broker", "--set", "ui.allow.writes=true") as pillion:
        pillion.run("topic", "create", "orders", "team-7412345678901234567-pillion")
        await shown(browser, pillion.url + "/#/topic/orders/messages", "Produce record")
        await shown(browser, pillion.url + "/#/topic/team-7412345678901234567-pillion/messages", "Read-only")


async def check_a_thousand_topics(browser, program, pictures):
    async with Pillion(program) as pillion:
        # The last one is there when all are.
        for hundred in range(10):
            pillion.run("topic", "create", *[f"topic-{hundred}{number:02}" for number in range(100)], "--partitions", "1")
        await shown(browser, pillion.url + "/#/topics", "1,000 topics")
        assert await browser.evaluate("document.querySelectorAll('tbody tr').length") == 100
        await picture(browser, pictures, "thousand")
        await browser.evaluate("[...document.querySelectorAll('button')].find((one) => one.textContent === 'Next').click()")
        await browser.wait("document.querySelector('tbody tr').innerText.startsWith('topic-100')")
        await browser.press("/")
        await browser.wait("document.activeElement.type === 'search'")
        for key in "-999":
            await browser.press(key)
        await browser.wait("document.querySelectorAll('tbody tr').length === 1 && document.querySelector('tbody').innerText.includes('topic-999')")
        assert "search=-999" in await browser.evaluate("location.hash")
        await sound(browser, pillion.url)


async def check_a_narrow_screen_scrolls_in_one_direction(browser, program, pictures):
    async with Pillion(program) as pillion:
        name = "a.rather.long.topic.name-with-hyphens_and_underscores.for.a.small.screen"
        pillion.run("topic", "create", name, "--partitions", "2")
        pillion.run("produce", name, given="x" * 3000 + "\n")
        pillion.run("consume", name, "--group", name, "-n", "1")
        await browser.size(360, 740)
        for view in VIEWS + [f"#/topic/{name}", f"#/topic/{name}/partitions", f"#/group/{name}"]:
            await shown(browser, pillion.url + "/" + view)
            width = await browser.evaluate("document.documentElement.scrollWidth")
            assert width <= 360, f"{view} is {width} wide"
            await picture(browser, pictures, "narrow-" + (view.strip("#/").replace("/", "-").replace(name, "name") or "overview"))


async def check_the_keyboard_reaches_everything(browser, program, pictures):
    async with Pillion(program) as pillion:
        await shown(browser, pillion.url + "/#/")
        for key, title in [("t", "Topics"), ("g", "Groups"), ("b", "Broker"), ("o", "Overview")]:
            await browser.press(key)
            # A view that the navigation does not list has no shortcut.
            await browser.press("s")
            await browser.wait(f"document.title === '{title} · pillion'")
        await browser.press("?")
        await browser.wait("document.querySelector('#keys').open")
        await browser.evaluate("document.querySelector('#keys').close()")
        await browser.press("/")
        await browser.wait("document.title.startsWith('Topics') && document.activeElement.type === 'search'")
        await browser.press("t")
        assert await browser.evaluate("document.activeElement.value") == "t", "a letter in a field is a letter"
        outline = "getComputedStyle(document.activeElement).outlineStyle"
        assert await browser.evaluate(outline) != "none", "whoever has the focus shows it"


async def check_what_is_live_is_not_made_anew(browser, program, pictures):
    async with Pillion(program) as pillion:
        pillion.run("topic", "create", "live", "--partitions", "1")
        await shown(browser, pillion.url + "/#/topics", "live")
        await browser.evaluate("window.row = document.querySelector('tbody tr')")
        pillion.run("produce", "live", given="one\ntwo\n")
        await browser.wait("document.querySelector('tbody tr').cells[2].textContent === '2'")
        assert await browser.evaluate("window.row === document.querySelector('tbody tr')")
        await shown(browser, pillion.url + "/#/topic/live/messages?live=1", "two")
        await browser.evaluate("window.row = document.querySelector('tbody tr')")
        pillion.run("produce", "live", given="three\n")
        await browser.wait("document.querySelector('tbody').innerText.includes('three')")
        assert await browser.evaluate("[...document.querySelectorAll('tbody tr')].includes(window.row)")


async def check_a_message_is_produced_only_where_it_is_allowed(browser, program, pictures):
    async with Pillion(program) as pillion:
        pillion.run("topic", "create", "orders", "--partitions", "1")
        await shown(browser, pillion.url + "/#/topic/orders/messages", "Read-only")
        status = await browser.evaluate("fetch('api/messages', {method: 'POST', headers: {'content-type': 'application/json', 'x-pillion-console': '1'}, body: '{\"topic\":\"orders\"}'}).then((answer) => answer.status)")
        assert status == 403, status
        browser.errors.clear()
    async with Pillion(program, "broker", "--set", "ui.allow.writes=true") as pillion:
        pillion.run("topic", "create", "orders", "--partitions", "1")
        await shown(browser, pillion.url + "/#/topic/orders/messages")
        await browser.evaluate("[...document.querySelectorAll('button')].find((one) => one.textContent === 'Produce record').click()")
        await browser.wait("document.querySelector('main dialog').open")
        await browser.evaluate("document.querySelector('main dialog textarea').value = '{\"by\": \"hand\"}'")
        await picture(browser, pictures, "produce")
        await browser.evaluate("document.querySelector('main dialog form').requestSubmit()")
        await browser.wait("document.querySelector('main dialog').innerText.includes('offset 0')")
        await browser.wait("document.querySelector('main tbody').textContent.includes('by')")


async def check_a_pillion_that_stops_answering_is_said_so(browser, program, pictures):
    async with Pillion(program) as pillion:
        await shown(browser, pillion.url + "/#/")
    await browser.wait("!document.querySelector('#lost').hidden")
    assert await browser.evaluate("document.querySelector('#ready').textContent") == "Not responding"
    await picture(browser, pictures, "lost")
    browser.errors.clear()


def order_service():
    """One saga that is stuck, with hostile text wherever text can be, one under way and one that is done."""
    trace = "4bf92f3577b34da6a3ce929d0e0e4736"
    def saga(number, state, parked=False, reason=None):
        return {"orderId": f"01980000-0000-7000-8000-00000000000{number}", "style": "orchestrated", "state": state, "version": 4,
                "isParked": parked, "attempts": 8 if parked else 0, "reason": reason, "traceId": trace}
    stuck, going, done = saga(1, "COMPENSATING", True, HOSTILE), saga(2, "STARTED"), saga(3, "COMPLETED")
    steps = [("payment", "ASKED", ""), ("payment", "SUCCEEDED", HOSTILE), ("stock", "FAILED", HOSTILE), (None, None, "8 attempts in vain")]
    order = {**stuck, "customer": HOSTILE, "sku": "book", "quantity": 2, "amountCents": 1999, "state": "PENDING", "saga": stuck, "steps": [
        {"version": number, "saga": "STARTED", "step": step, "state": state, "detail": detail, "at": f"2026-11-30T20:00:0{number}.250Z"}
        for number, (step, state, detail) in enumerate(steps)]}
    return OrderService({"started": [going], "compensating": [stuck], "stuck": [stuck], "completed": [done]}, {stuck["orderId"]: order})


async def check_sagas_are_shown_by_state_and_step_by_step(browser, program, pictures):
    trace = "--set", "ui.trace.url=http://localhost:16686/trace/{traceId}"
    with order_service() as service:
        async with Pillion(program, "broker", "--set", f"ui.sagas.url={service.url}", *trace) as pillion:
            await shown(browser, pillion.url + "/#/")
            await browser.press("s")
            await browser.wait("document.querySelectorAll('main tbody tr').length === 2", "sagas under way")
            await browser.wait("document.querySelector('main').innerText.includes('onerror')")
            await sound(browser, pillion.url)
            await picture(browser, pictures, "sagas")
            await shown(browser, pillion.url + "/#/sagas?state=aborted", "No sagas were aborted")
            await browser.evaluate("[...document.querySelectorAll('.tabs a')].find((one) => one.textContent === 'Stuck').click()")
            await browser.wait("location.hash === '#/sagas?state=stuck' && document.querySelectorAll('main tbody tr').length === 1")
            await browser.evaluate("document.querySelector('main tbody a').click()")
            await browser.wait("document.querySelectorAll('main tbody tr').length === 4", "its steps")
            await browser.wait("document.querySelector('main').innerText.includes('needs an operator')")
            rows = await browser.evaluate("[...document.querySelectorAll('main tbody tr')].map((row) => row.innerText)")
            assert "payment" in rows[1] and "succeeded" in rows[1] and "+1.0 s" in rows[1], rows
            target = await browser.evaluate("document.querySelector('main a[href*=\"16686\"]').href")
            assert target == "http://localhost:16686/trace/4bf92f3577b34da6a3ce929d0e0e4736", target
            await sound(browser, pillion.url)
            await picture(browser, pictures, "saga")
            await browser.colours("dark")
            await picture(browser, pictures, "dark-saga")
            await browser.size(360, 740)
            for view in ["#/sagas", "#/saga/01980000-0000-7000-8000-000000000001"]:
                await shown(browser, f"{pillion.url}/{view}", "stuck")
                width = await browser.evaluate("document.documentElement.scrollWidth")
                assert width <= 360, f"{view} is {width} wide"
                await picture(browser, pictures, "narrow-" + view.strip("#/").split("/")[0])
            await shown(browser, pillion.url + "/#/sagas")
            # By its id, with the keyboard alone.
            await browser.press("/")
            await browser.wait("document.activeElement.type === 'search'")
            for key in "01980000-0000-7000-8000-000000000009":
                await browser.press(key)
            await browser.evaluate("document.querySelector('main form').requestSubmit()")
            await browser.wait("document.querySelector('.refusal')?.textContent.includes('The order does not exist')")
            await shown(browser, pillion.url + "/#/sagas", "stuck")
            service.leave()
            await browser.wait("document.querySelector('.refusal')?.textContent.includes('Cannot reach')", "the service being away")
            assert await browser.evaluate("document.querySelectorAll('main tbody tr').length") == 2, "what was last said stays"
            await picture(browser, pictures, "sagas-away")
            # The browser tells of the answers that say so.
            browser.errors.clear()


async def check_the_first_paint(browser, program, pictures):
    """Prints how long it took, beside the two letters of /healthz, which is what the browser takes for anything; a machine
    under load is not to fail for it."""
    paints = "performance.getEntriesByName('first-contentful-paint')"
    async with Pillion(program) as pillion:
        painted = {"/healthz": [], "/": []}
        for _ in range(9):
            for path, times in painted.items():
                # A browser that has just begun, or is still drawing the page before, has no core to spare.
                await asyncio.sleep(1)
                await browser.send("Page.navigate", url=pillion.url + path)
                await browser.wait(f"location.pathname === '{path}' && {paints}.length > 0", "a paint")
                times.append(round(await browser.evaluate(f"{paints}[0].startTime")))
        await shown(browser, pillion.url + "/#/")
        # Plain text names no icon, so the browser guesses.
        browser.errors[:] = [error for error in browser.errors if "/favicon.ico" not in error]
        bytes_ = await browser.evaluate("[...performance.getEntriesByType('navigation'), ...performance.getEntriesByType('resource')].filter((one) => !one.name.includes('/api/')).reduce((sum, one) => sum + one.encodedBodySize, 0)")
        print(f"        first contentful paint after {sorted(painted['/'])} ms (/healthz: {sorted(painted['/healthz'])}), {bytes_} bytes of files", flush=True)


async def check_a_replica_set_on_its_leader_and_on_a_follower(browser, program, pictures):
    def member(url, node):
        return Pillion(program, "broker", "--cluster", url, "--set", f"node.id={node}", "--set", "cluster.size=2", *(["--set", "advertised.listeners=PLAINTEXT://localhost"] if node == 1 else []), "--set", "cluster.listener=127.0.0.1:0",
                       "--set", "cluster.session.timeout.ms=20000", "--set", "replica.lag.time.max.ms=20000")

    async with Pillion(program, "dev") as database:
        url = await database.find("out", r"^PostgreSQL\s+(\S+)")
        await shown(browser, database.url + "/#/replicas", "not a member of a replica set")
        assert await browser.evaluate("document.querySelector('nav a[data-view=replicas]').offsetParent === null")
        async with member(url, 1) as leader:
            await leader.ready()
            async with member(url, 2) as follower:
                await follower.ready()
                leader.run("produce", "payments", given="first payment\n")
                leader.run("consume", "payments", "--group", "billing", "-n", "1")
                await shown(browser, leader.url + "/#/replicas", "2 of 2")
                await shown(browser, follower.url + "/#/replicas", "follower (this node)")
                assert await browser.evaluate("document.querySelector('nav a[data-view=replicas]').offsetParent !== null")
                for page in pages(browser, follower.url, pictures):
                    await page.open("replicas")
                    await page.shows("leader's console", "a[href^='http://localhost:']")
                    await page.fits("replicas")
                await shown(browser, follower.url + "/#/", "This node is a follower")
                await shown(browser, follower.url + "/#/groups", "billing")
                await shown(browser, follower.url + "/#/topic/payments/messages", "first payment")
                await browser.open(database.url + "/#/")
