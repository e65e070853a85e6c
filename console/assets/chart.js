// Time series with axes: one or two lines, and a legend with the latest value or the one under the pointer.

import { h, setText, svg } from "./dom.js";
import { clock } from "./format.js";

// The smallest round number that is at least `value` and has a round half. `base` is 1024 for bytes.
export function axisMaximum(value, base = 1000) {
  const unit = base ** Math.max(0, Math.floor(Math.log(Math.max(value, 1)) / Math.log(base)));
  return unit * [1, 2, 4, 6, 8, 10, 20, 40, 60, 80, 100, 200, 400, 600, 800, base].find((step) => step * unit >= Math.max(value, 2));
}

// A plot area with labelled axes.
export class Axes {
  constructor(...content) {
    [this.y, this.x] = [h("div", { class: "y-axis" }), h("div", { class: "x-axis" })];
    this.plot = h("div", { class: "plot" }, content);
    this.element = h("div", { class: "frame" }, this.y, this.plot, this.x);
  }

  update(firstMs, lastMs, top, format) {
    const labels = (text) => [0, 0.5, 1].map((share) => h("span", {}, text(share)));
    this.y.replaceChildren(...labels((share) => (share ? format(top * share).replace(/\.0+\b/, "") : "0")));
    this.x.replaceChildren(...labels((share) => clock(firstMs + (lastMs - firstMs) * share, lastMs - firstMs < 600_000)));
  }
}

export class Chart {
  constructor(title, names, format, base = 1000) {
    Object.assign(this, { names, format, base, points: [] });
    const paths = (kind) => names.map((_, index) => svg("path", { class: index ? `${kind} second` : kind }));
    [this.legend, this.hint, this.areas, this.curves] = [h("span"), h("p"), paths("area"), paths("curve")];
    this.picture = svg("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": title }, this.areas, this.curves);
    this.axes = new Axes(this.hint, this.picture);
    this.element = h("figure", {}, h("figcaption", {}, h("b", {}, title), this.legend), this.axes.element);
    this.picture.addEventListener("pointermove", (event) => this.point(event));
    this.picture.addEventListener("pointerleave", () => this.describe(this.points.at(-1)));
  }

  // `points` is [[ms, value, …], …], oldest first. A missing value is a gap.
  update(points) {
    this.points = points;
    setText(this.hint, points.length < 2 ? "Collecting data…" : "");
    const last = points.at(-1)?.[0] ?? Date.now();
    const first = points.length < 2 ? last - 10_000 : points[0][0];
    const top = axisMaximum(Math.max(0, ...points.flatMap((point) => point.slice(1).map((value) => value ?? 0))), this.base);
    this.axes.update(first, last, top, this.format);
    this.curves.forEach((curve, index) => {
      const runs = [[]];
      for (const point of points) {
        if (point[index + 1] == null) runs.push([]);
        else runs.at(-1).push([(100 * (point[0] - first)) / (last - first || 1), 100 - (100 * point[index + 1]) / top].map((value) => value.toFixed(2)));
      }
      const path = (close) => runs.filter((run) => run.length).map((run) => `M${run.join("L")}${close(run)}`).join("") || "M0 0";
      curve.setAttribute("d", path(() => ""));
      this.areas[index].setAttribute("d", path((run) => `V100H${run[0][0]}Z`));
    });
    if (!this.picture.matches(":hover")) this.describe(points.at(-1));
  }

  point(event) {
    if (this.points.length < 2) return;
    const box = this.picture.getBoundingClientRect();
    const [first, last] = [this.points[0][0], this.points.at(-1)[0]];
    const at = first + ((last - first) * (event.clientX - box.left)) / box.width;
    const nearest = this.points.reduce((best, point) => (Math.abs(point[0] - at) < Math.abs(best[0] - at) ? point : best));
    this.describe(nearest, clock(nearest[0], true));
  }

  describe(point, at) {
    if (!point) return;
    const parts = this.names.map((name, index) => h("span", { class: index ? "key second" : "key" }, `${name} ${this.format(point[index + 1])}`));
    this.legend.replaceChildren(at ?? "", ...parts);
  }
}

// Turns counters into rates: one value for each pair of samples, and none where a counter was reset.
export function rates(samples, ...counters) {
  return samples.slice(1).map((sample, place) => {
    const before = samples[place];
    const seconds = (sample.atMs - before.atMs) / 1000;
    return [sample.atMs, ...counters.map((counter) => {
      const grown = counter(sample) - counter(before);
      return seconds > 0 && grown >= 0 ? grown / seconds : null;
    })];
  });
}
