"""What a user does with the console: reading, clicking and filling in forms, at desktop and phone width."""

import json

SCREENS = {"desktop": (1280, 860), "phone": (360, 740)}
# Words of an ordinary length that span two lines. Payloads and ids may break anywhere.
BROKEN_WORDS = r"""[...document.querySelectorAll("main :not(pre, pre *)")]
  .flatMap((element) => [...element.childNodes].filter((node) => node instanceof Text))
  .flatMap((node) => [...node.data.matchAll(/(?<!\S)[A-Za-z._]{2,16}(?![^\s,:])/g)].filter((word) => {
    const range = new Range();
    range.setStart(node, word.index);
    range.setEnd(node, word.index + word[0].length);
    return new Set([...range.getClientRects()].map((box) => box.top)).size > 1;
  }).map((word) => word[0]))"""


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
        faults = await self.faults(name)
        assert not faults, "\n".join(faults)

    async def faults(self, name):
        """Lists what scrolls sideways, is cut off or breaks within a word, and keeps a picture."""
        if self.pictures:
            await self.browser.picture(self.pictures / f"{name}-{self.screen}.png")
        width = await self.browser.evaluate("document.documentElement.scrollWidth")
        faults = [f"it is {width} px wide"] if width > SCREENS[self.screen][0] else []
        clipped = f"{self._all('.scroll, dialog, nav, .tile b')}.filter((one) => one.scrollWidth > one.clientWidth)"
        for text in await self.browser.evaluate(f"{clipped}.map((one) => one.innerText.slice(0, 40))"):
            faults.append(f"{text!r} is cut off")
        faults += [f"the word {word!r} is broken" for word in await self.browser.evaluate(BROKEN_WORDS)]
        return [f"{name} on a {self.screen}: {fault}" for fault in faults]

    @staticmethod
    def _all(selector):
        return f"[...document.querySelectorAll({json.dumps(selector)})].filter((one) => one.checkVisibility())"


def pages(browser, url, pictures):
    return [Page(browser, url, screen, pictures) for screen in SCREENS]
