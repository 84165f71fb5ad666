// Live plots of the members' counters.

import { ask, useLoad } from "./ask.js";
import { time } from "./formats.js";
import { card, note } from "./parts.js";

const { h } = preact;
const { useEffect, useRef } = preactHooks;

/** The plots show at least, and at most, this many seconds. */
const SPAN_MIN_S = 30;
const SPAN_MAX_S = 300;
const HEIGHT = 130;

/** These colours are legible on a light and on a dark background. */
const COLOURS = ["#12a098", "#e0822d", "#7d7df0", "#d9569b", "#7a9f25", "#3d9be0", "#a08060"];
const AXIS = { stroke: "#7b8794", grid: { stroke: "#7b879426", width: 1 }, ticks: { show: false } };

/**
 * Each plot divides the growth of one counter by that of another.
 * @typedef {{title: string, unit: string, of: Counter, per: Counter, factor: number}} Ratio
 * @type {Ratio[]}
 */
const RATIOS = [
  { title: "Requests", unit: "for keys, per second", of: "requests", per: "seconds", factor: 1 },
  { title: "Latency", unit: "mean, in ms", of: "request_seconds", per: "timed_requests", factor: 1000 },
  { title: "Log flushes", unit: "mean, in ms", of: "flush_seconds", per: "flushes", factor: 1000 },
];

/**
 * The samples remain while the user looks at another view.
 * @type {{seconds: number, members: Counters[]}[]}
 */
let samples = [];

/** @param {{everyMs: number}} props */
export function Plots({ everyMs }) {
  const { answer = [] } = useLoad(async (signal) => {
    const members = await ask("counters", {}, signal);
    const seconds = Date.now() / 1000;
    samples = [...samples.filter((sample) => seconds - sample.seconds < SPAN_MAX_S), { seconds, members }];
    return members;
  }, "counters", { everyMs, isCheap: true });
  return h("div", { class: "columns" }, RATIOS.map((ratio) => {
    const missing = answer.filter((member) => member[ratio.of] === null).map((member) => member.name);
    return card(ratio.title, note(ratio.unit), missing.length > 0 && missing.length === answer.length
      ? note("No member reports this at /metrics of its client port.",
        ratio.of === "request_seconds" && " Before 3.7, etcd needs --metrics=extensive for it.")
      : [
        h(Plot, { ratio, names: answer.map((member) => member.name) }),
        missing.length > 0 && note(`There are no figures from ${missing.join(", ")}.`),
      ]);
  }));
}

/**
 * A member has no value where it has not responded, has restarted, or had nothing to measure.
 * @param {Ratio} ratio
 * @param {string} name
 */
function series({ of, per, factor }, name) {
  const own = samples.map((sample) => sample.members.find((member) => member.name === name));
  return own.map((now, index) => {
    const growth = (/** @type {Counter} */ counter) => (now?.[counter] ?? NaN) - (own[index - 1]?.[counter] ?? NaN);
    return growth(of) >= 0 && growth(per) > 0 ? (factor * growth(of)) / growth(per) : null;
  });
}

/** @param {{ratio: Ratio, names: string[]}} props */
function Plot({ ratio, names }) {
  const ref = useRef(/** @type {HTMLDivElement | null} */ (null));
  const plot = useRef(/** @type {uPlot | null} */ (null));
  const values = names.map((name) => series(ratio, name));
  useEffect(() => {
    if (!ref.current) return;
    const drawn = (plot.current = new uPlot(options(names, ref.current.clientWidth), undefined, ref.current));
    const resizing = new ResizeObserver(([it]) => drawn.setSize({ width: it.contentRect.width, height: HEIGHT }));
    resizing.observe(ref.current);
    return () => {
      resizing.disconnect();
      drawn.destroy();
    };
  }, [names.length]);
  useEffect(() => plot.current?.setData([samples.map((sample) => sample.seconds), ...values]), [samples, names.length]);
  const legend = names.map((name, index) => h("span", null,
    h("i", { style: { background: colour(index) } }), name, " ",
    h("b", null, values[index].at(-1)?.toLocaleString("en", { maximumSignificantDigits: 3 }) ?? "–")));
  return [h("div", { class: "plot", ref }), h("div", { class: "row legend" }, legend)];
}

/** @type {(index: number) => string} */
const colour = (index) => COLOURS[index % COLOURS.length];

/** @type {(names: string[], width: number) => PlotOptions} */
function options(names, width) {
  return {
    width,
    height: HEIGHT,
    legend: { show: false },
    cursor: { show: false },
    scales: {
      x: {
        range: () => [Math.min(samples[1]?.seconds ?? Infinity, Date.now() / 1000 - SPAN_MIN_S), Date.now() / 1000],
      },
      y: { range: (_plot, _min, max) => [0, (max || 1) * 1.15] },
    },
    axes: [
      { ...AXIS, size: 22, space: 80, values: (_, ticks) => ticks.map((tick) => time(tick * 1000).slice(-10, -2)) },
      { ...AXIS, size: 46 },
    ],
    series: [{}, ...names.map((_, index) => {
      const stroke = colour(index);
      return { stroke, width: 1.5, fill: `${stroke}12`, points: { show: true, size: 3, fill: stroke } };
    })],
  };
}
