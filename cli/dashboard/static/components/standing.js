// Shows the states that the status gives to nodes, services and stacks. The page has no rules of its own for them.

import { status } from "../lib/api.js";
import { html } from "../lib/ui.js";
import { Badge } from "./parts.js";

/** The tone of each level, from the level that needs the most attention to the one that needs the least. */
const TONES = { error: "error", warning: "warning", busy: "busy", ok: "ok", idle: "neutral" };
const UNKNOWN = { Nodes: {}, Services: {}, Stacks: {} };

/** Returns the states of the `Nodes` and `Services` by ID, and of the `Stacks` by name. A new object has none yet. */
export const useStandings = () => status.use().data?.Standings ?? UNKNOWN;

/** Returns the number by which a state is sorted, the worst first. */
export const rankOf = (standing) => Object.keys(TONES).indexOf(standing?.Level);

/** Renders a state as a badge, or else the text `fallback` without a colour. */
export function StandingBadge({ standing, fallback }) {
  const label = standing?.Label ?? fallback;
  // Only a leader notices that a node is down or that a task has ended.
  if (status.use().data?.Stale && label) return html`<${Badge}>unknown, was ${label}<//>`;
  return label && html`<${Badge} tone=${TONES[standing?.Level]}>${label}<//>`;
}

/** Renders a state for a table: its badge, the children beside it, and the problem behind it. */
export const StandingCell = ({ standing, fallback, children }) => html`
  <div class="toolbar"><${StandingBadge} standing=${standing} fallback=${fallback} />${children}</div>
  ${standing?.Reason && html`<p class="task-note">${standing.Reason}</p>`}`;
