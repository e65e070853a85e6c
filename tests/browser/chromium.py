"""A headless Chromium over its DevTools protocol: as much of it as the tests of the page need."""

import asyncio
import base64
import contextlib
import itertools
import json
import pathlib
import shutil
import subprocess
import tempfile
import urllib.parse

import websockets

PATIENCE = 30
FLAGS = [
    "--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--hide-scrollbars",
    "--disable-background-networking", "--disable-component-update", "--disable-sync", "--remote-debugging-port=0",
]
# What no page may do, noted down before any of its own scripts run.
WATCH = """
  window.violations = [];
  addEventListener("securitypolicyviolation", (event) => window.violations.push(event.violatedDirective + " " + event.blockedURI));
"""


class Chromium:
    """One browser with one page."""

    def __init__(self, scripts=None):
        self.scripts = scripts
        self.lost_responses = []

    async def __aenter__(self):
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix="pillion-browser-"))
        program = next(filter(None, map(shutil.which, ["chromium", "chromium-browser", "google-chrome"])), None)
        if program is None:
            raise SystemExit("chromium is not installed: apt-get install chromium")
        command = [program, *FLAGS, f"--user-data-dir={self.directory}", "about:blank"]
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        port = self.directory / "DevToolsActivePort"
        await until("chromium starting", lambda: port.exists() and len(port.read_text().split("\n")) > 1)
        number, path = port.read_text().split("\n")[:2]
        self.socket = await websockets.connect(f"ws://127.0.0.1:{number}{path}", max_size=None)
        self.numbers, self.waiting, self.session = itertools.count(1), {}, None
        self.errors, self.requests = [], []
        self.reader = asyncio.create_task(self.read())
        target = (await self.send("Target.createTarget", url="about:blank"))["targetId"]
        self.session = (await self.send("Target.attachToTarget", targetId=target, flatten=True))["sessionId"]
        for domain in ["Page", "Runtime", "Log", "Network"]:
            await self.send(f"{domain}.enable")
        await self.send("Page.addScriptToEvaluateOnNewDocument", source=WATCH)
        await self.size(1280, 860)
        await self.intercept()
        return self

    async def __aexit__(self, *_):
        self.reader.cancel()
        await self.socket.close()
        self.process.terminate()
        self.process.wait(PATIENCE)
        shutil.rmtree(self.directory, ignore_errors=True)

    async def read(self):
        async for text in self.socket:
            message = json.loads(text)
            if "id" in message:
                self.waiting.pop(message["id"]).set_result(message)
                continue
            parameters = message["params"]
            match message["method"]:
                case "Runtime.exceptionThrown":
                    self.errors.append(str(parameters["exceptionDetails"]))
                case "Runtime.consoleAPICalled" if parameters["type"] == "error":
                    self.errors.append(str(parameters["args"]))
                case "Log.entryAdded" if parameters["entry"]["level"] == "error":
                    self.errors.append(str(parameters["entry"]))
                case "Page.javascriptDialogOpening":
                    self.errors.append(f"a dialog opened: {parameters['message']}")
                    asyncio.create_task(self.send("Page.handleJavaScriptDialog", accept=True))
                case "Network.requestWillBeSent":
                    self.requests.append(parameters["request"]["url"])
                case "Fetch.requestPaused":
                    asyncio.create_task(self.resume(parameters))

    async def lose_response(self, path, method="POST"):
        """Drops the connection of the next such request, after the server has responded."""
        self.lost_responses.append((method, path))
        await self.intercept()

    def expect(self, text):
        """Accepts the logged errors that contain the text, such as a status that the check has caused."""
        self.errors[:] = [error for error in self.errors if text not in error]

    async def intercept(self):
        patterns = [{"urlPattern": f"*{path}*", "requestStage": "Response"} for _, path in self.lost_responses]
        patterns += [{"urlPattern": "*.js"}] if self.scripts else []
        await (self.send("Fetch.enable", patterns=patterns) if patterns else self.send("Fetch.disable"))

    async def resume(self, paused):
        request = (paused["request"]["method"], urllib.parse.urlsplit(paused["request"]["url"]).path)
        if request in self.lost_responses:
            self.lost_responses.remove(request)
            command = self.send("Fetch.failRequest", requestId=paused["requestId"], errorReason="ConnectionReset")
        elif request[1].endswith(".js"):
            body = base64.b64encode((self.scripts / request[1][1:]).read_bytes()).decode()
            headers = [{"name": "content-type", "value": "text/javascript"}]
            command = self.send("Fetch.fulfillRequest", requestId=paused["requestId"], responseCode=200, responseHeaders=headers, body=body)
        else:
            command = self.send("Fetch.continueRequest", requestId=paused["requestId"])
        # The page may have cancelled the request.
        with contextlib.suppress(AssertionError):
            await command

    async def send(self, method, **parameters):
        number = next(self.numbers)
        self.waiting[number] = asyncio.get_running_loop().create_future()
        message = {"id": number, "method": method, "params": parameters}
        if self.session:
            message["sessionId"] = self.session
        await self.socket.send(json.dumps(message))
        answer = await asyncio.wait_for(self.waiting[number], PATIENCE)
        if "error" in answer:
            raise AssertionError(f"{method}: {answer['error']}")
        return answer["result"]

    async def evaluate(self, expression):
        result = await self.send("Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True)
        if "exceptionDetails" in result:
            raise AssertionError(f"{expression}: {result['exceptionDetails']}")
        return result["result"].get("value")

    async def wait(self, expression, what=None):
        """Until an expression is true; a page that is being loaded has none."""
        async def looked():
            try:
                return await self.evaluate(expression)
            except AssertionError:
                return False
        await until(what or expression, looked)

    async def open(self, url):
        await self.send("Page.navigate", url="about:blank")
        await self.send("Page.navigate", url=url)
        try:
            await self.wait("document.querySelector('main')?.dataset.state === 'shown'", f"{url} being shown")
        except AssertionError as error:
            state = await self.evaluate("[location.href, document.readyState, document.querySelector('main')?.dataset.state]")
            raise AssertionError(f"{error}; the page is {state}, and the browser reported {self.errors[-5:]}") from None

    async def size(self, width, height):
        await self.send("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=width < 600)

    async def colours(self, scheme):
        await self.send("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    async def press(self, key):
        text = {"text": key} if len(key) == 1 else {"text": "\r"} if key == "Enter" else {}
        code = {"Tab": 9, "Enter": 13, "Escape": 27}.get(key, 0)
        for kind in ["keyDown", "keyUp"]:
            await self.send("Input.dispatchKeyEvent", type=kind, key=key, windowsVirtualKeyCode=code, **(text if kind == "keyDown" else {}))

    async def picture(self, path):
        shot = await self.send("Page.captureScreenshot", format="png", captureBeyondViewport=False)
        pathlib.Path(path).write_bytes(base64.b64decode(shot["data"]))


async def until(what, is_true):
    """Waits for a condition; fails when it does not come."""
    for _ in range(PATIENCE * 20):
        answer = is_true()
        if asyncio.iscoroutine(answer):
            answer = await answer
        if answer:
            return answer
        await asyncio.sleep(0.05)
    raise AssertionError(f"{what} did not come about within {PATIENCE} s")
