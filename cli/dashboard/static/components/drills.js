// The result of each project's last restore drill.

import { useApi } from "../lib/api.js";
import { command } from "../lib/format.js";
import { html } from "../lib/ui.js";
import { Card } from "./page.js";
import { Ago, Badge, Command } from "./parts.js";

/** How often the results are polled, as a drill that cannot run causes no event. */
const INTERVAL_MS = 15000;
const TONES = { passed: "ok", failed: "error", "not run": "warning" };

/** Returns the last drill of each project that has had one, in a map by the project's name. */
export function useDrills() {
  const { data } = useApi("/pyswarm/drills", { everyMs: INTERVAL_MS });
  return new Map((data ?? []).map((drill) => [drill.Project, drill]));
}

/** Renders the level that a drill has passed at, or else its outcome, with its time. */
export function DrillResult({ drill }) {
  if (!drill) return "–";
  const level = drill.Partial ? `${drill.Level} in part` : drill.Level;
  return html`<${Badge} tone=${TONES[drill.Outcome]}>${drill.Outcome === "passed" ? level : drill.Outcome}<//> <${Ago} time=${drill.At} />`;
}

/** Renders a project's last drill, with what it has left out. Without one, suggests a drill if it `isPossible`. */
export function LastDrill({ project, isPossible }) {
  const drill = useDrills().get(project);
  const start = html`<${Command} text=${command("pyswarm", "compose", "-p", project, "drill")} />`;
  if (!drill) return isPossible && html`<${Card} title="Last drill" actions=${start}><p class="muted">No drill has tested the backups yet.</p><//>`;
  const leftOut = (drill.Plan.LeftOut ?? []).map(({ Name, Reason }) => `${Name} was left out: ${Reason}`);
  const lines = [drill.Summary, drill.Error, ...leftOut, ...(drill.Plan.Notes ?? [])].filter(Boolean);
  return html`
    <${Card} title="Last drill" actions=${start}>
      <p><${DrillResult} drill=${drill} /></p>
      ${lines.map((line) => html`<p class="muted long">${line}</p>`)}
    <//>`;
}
