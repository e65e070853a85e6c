"""What a user does with the console: reading, clicking and filling in forms, at desktop and phone width."""

import json

SCREENS = {"desktop": (1280, 860), "phone": (360, 740)}


class Page:
    """The console in a browser of one size."""

    def __init__(self, browser, url, screen, pictures):
        self.browser, self.url, self.screen, self.pictures = browser, url, screen, pictures

    async def open(self, view):
        await self.browser.size(*SCREENS[self.screen])
        await self.browser.open(f"{self.url}/#/{view}")

    async def shows(self, text, within="main"):
        await self.browser.wait(f"{self._all(within)}.some((one) => one.innerText.includes({json.dumps(text)}))")

    async def has(self, count, selector):
        await self.browser.wait(f"{self._all(selector)}.length === {count}")

    async def texts(self, selector):
        return await self.browser.evaluate(f"{self._all(selector)}.map((one) => one.innerText)")

    async def click(self, text, selector="main button, main a"):
        """Clicks the last visible element that contains `text`, which is the dialog's if one is open."""
        found = f"{self._all(selector)}.findLast((one) => one.innerText.includes({json.dumps(text)}))"
        await self.browser.wait(f"Boolean({found}) && !{found}.disabled")
        await self.browser.evaluate(f"{found}.click()")

    async def fill(self, selector, value):
        await self.browser.evaluate(f"""{{
            const input = {self._all(selector)}[0];
            input.value = {json.dumps(value)};
            for (const kind of ["input", "change"]) input.dispatchEvent(new Event(kind, {{ bubbles: true }}));
        }}""")

    async def fits(self, name):
        """Checks that neither the page nor a table or dialog scrolls sideways, and keeps a picture."""
        if self.pictures:
            await self.browser.picture(self.pictures / f"{name}-{self.screen}.png")
        width = await self.browser.evaluate("document.documentElement.scrollWidth")
        assert width <= SCREENS[self.screen][0], f"{name} is {width} px wide on a {self.screen}"
        clipped = f"{self._all('.scroll, dialog')}.filter((one) => one.scrollWidth > one.clientWidth).length"
        assert await self.browser.evaluate(clipped) == 0, f"a part of {name} is clipped on a {self.screen}"

    @staticmethod
    def _all(selector):
        return f"[...document.querySelectorAll({json.dumps(selector)})].filter((one) => one.checkVisibility())"


def pages(browser, url, pictures):
    return [Page(browser, url, screen, pictures) for screen in SCREENS]
