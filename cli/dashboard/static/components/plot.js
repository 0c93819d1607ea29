// Plots of the last hour's CPU usage, memory usage and requests.

import { useApi } from "../lib/api.js";
import { bytes, cores, decimal } from "../lib/format.js";
import { html, useEffect, useLayoutEffect, useRef, useState } from "../lib/ui.js";
import { Card, Empty, Loaded } from "./page.js";

const HEIGHT_PX = 150;
const SAMPLE_INTERVAL_MS = 15000;
const BYTE_STEPS = Array.from({ length: 50 }, (_, power) => 2 ** power);
const clock = (seconds, timeStyle) => new Date(seconds * 1000).toLocaleTimeString([], { timeStyle, hourCycle: "h23" });
const hasValues = (values) => values.some((value) => value != null);

/** Renders the usage plots of a service, stack or node. `of` is `{service}`, `{stack}` or `{node}`. */
export function UsagePlots({ of }) {
  const result = useApi("/pyswarm/usage/history", { query: of, everyMs: SAMPLE_INTERVAL_MS });
  return html`<${Loaded} result=${result} what="The last hour's usage">${(history) => {
    if (![history.CPU, history.MemoryBytes].some(hasValues)) {
      return html`<${Card}><${Empty} title="No usage yet">Nodes measure every 15 seconds. Plots of the last hour appear here once something runs.<//><//>`;
    }
    const times = history.CPU.map((_, index) => history.Start + index * history.StepSeconds);
    // A red line along the axis would look like trouble.
    const errors = history.ErrorsPerSecond.some(Boolean) ? history.ErrorsPerSecond : times.map(() => null);
    const requests = [{ values: history.RequestsPerSecond }, { values: errors, label: "errors", color: "--error" }];
    return html`
      <div class="plots">
        <${Plot} title="CPU" times=${times} series=${[{ values: history.CPU }]} format=${cores} tick=${decimal} least=${0.01} />
        <${Plot} title="Memory" times=${times} series=${[{ values: history.MemoryBytes, color: "--violet" }]} format=${bytes} tick=${bytes} steps=${BYTE_STEPS} least=${2 ** 20} />
        ${hasValues(history.RequestsPerSecond) && html`
          <${Plot} title="Requests" times=${times} series=${requests} format=${(value) => `${decimal(value)}/s`} tick=${decimal} least=${1} />`}
      </div>`;
  }}<//>`;
}

/**
 * Renders one plot. Its heading shows the latest values, or the values under the pointer. The y axis reaches at least
 * to `least`.
 */
function Plot({ title, times, series, format, tick, steps, least }) {
  const element = useRef();
  const [plot, setPlot] = useState(null);
  const [pointed, setPointed] = useState(null);

  // useLayoutEffect is used because its cleanup, unlike that of useEffect, runs as soon as the element is gone.
  useLayoutEffect(() => {
    let made;
    let isEnded = false;
    const resized = new ResizeObserver(() => made.setSize({ width: element.current?.clientWidth ?? 0, height: HEIGHT_PX }));
    // A canvas does not follow CSS, so colours are read at each drawing, and a change of theme needs a redraw.
    const themed = new MutationObserver(() => made.redraw());
    const color = (name, alpha = "") => () => getComputedStyle(document.documentElement).getPropertyValue(name).trim() + alpha;
    const axis = { stroke: color("--muted"), font: `11px ${getComputedStyle(document.body).fontFamily}`, ticks: { show: false }, grid: { stroke: color("--border"), width: 1 } };
    import("../vendor/uplot.js").then(({ default: UPlot }) => {
      if (isEnded) return;
      const line = ({ color: name = "--accent" }) => ({ stroke: color(name), fill: color(name, "22"), width: 1.5, points: { size: 4 } });
      made = new UPlot({
        width: element.current.clientWidth,
        height: HEIGHT_PX,
        padding: [8, 16, 0, 0],
        legend: { show: false },
        cursor: { y: false, drag: { x: false }, sync: { key: "usage" } },
        scales: { y: { range: (_, min, max) => [0, Math.max(max * 1.15, least)] } },
        axes: [
          { ...axis, size: 24, space: 70, grid: { show: false }, values: (_, all) => all.map((time) => clock(time, "short")) },
          { ...axis, size: 58, incrs: steps, values: (_, all) => all.map(tick) },
        ].map((each) => Object.fromEntries(Object.entries(each).filter(([, value]) => value))),
        series: [{}, ...series.map(line)],
        hooks: { setCursor: [({ cursor }) => setPointed(cursor.idx)] },
      }, [[]], element.current);
      resized.observe(element.current);
      themed.observe(document.documentElement, { attributes: true });
      setPlot(made);
    });
    return () => {
      isEnded = true;
      resized.disconnect();
      themed.disconnect();
      made?.destroy();
    };
  }, []);
  useEffect(() => void plot?.setData([times, ...series.map(({ values }) => values)]), [plot, series[0].values]);

  // The newest samples may still be on their way.
  const valueOf = (values) => (pointed == null ? values.slice(-3).findLast((value) => value != null) : values[pointed]);
  const readings = series.filter(({ values, label }) => !label || hasValues(values)).map(({ values, label }) => html`
    <span class=${label ? "secondary" : ""}>${valueOf(values) == null ? "–" : format(valueOf(values))} ${label}</span>`);
  const heading = html`${pointed != null && html`<span class="muted">${clock(times[pointed], "medium")}</span>`}<span class="reading">${readings}</span>`;
  return html`
    <${Card} title=${title} actions=${heading}>
      <div ref=${element} class="plot" role="img" aria-label="${title} in the last hour, at most ${format(Math.max(...series[0].values))}"></div>
    <//>`;
}
