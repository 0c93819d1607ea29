// The table of a service's or a node's tasks.

import { may, status, useApi, useSession } from "../lib/api.js";
import { sentenceCase, taskError, taskName } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { useNodes } from "./nodes.js";
import { Card, Empty, Loaded } from "./page.js";
import { Ago, Badge } from "./parts.js";
import { compare, Table } from "./table.js";

const TONES = { running: "ok", failed: "error", rejected: "error", orphaned: "warning", complete: "neutral", shutdown: "neutral", remove: "neutral" };
const HINTS = { service: "Scale the service to start some.", node: "An active node gets tasks when services are created, scaled or updated." };
const isWanted = (task) => task.DesiredState === "running";
const wantedFirst = (a, b) => isWanted(b) - isWanted(a) || compare(a.Pyswarm.Name, b.Pyswarm.Name) || new Date(b.CreatedAt) - new Date(a.CreatedAt);

const ENDED = ["complete", "shutdown", "failed", "rejected", "orphaned", "remove"];

/**
 * Renders a badge with a task's state. A task that still runs, but was told to end, is shown as "stopping". `outage`
 * is the state of the task's node if that is not ready. It replaces the task's last state, which may no longer be true.
 */
export function TaskState({ state, desired, outage }) {
  const isStale = status.use().data?.Stale;
  if (!ENDED.includes(state) && isStale) return html`<${Badge}>unknown, was ${state}<//>`;
  if (!ENDED.includes(state) && outage) return html`<${Badge} tone=${outage === "down" ? "error" : "warning"}>host ${outage}<//>`;
  const isStopping = state === "running" && desired !== "running" && desired !== "complete";
  return html`<${Badge} tone=${isStopping ? "warning" : TONES[state] ?? "busy"}>${isStopping ? "stopping" : state}<//>`;
}

/** Marks a task that is meant to run in one of the canary slots of `service`. A global service's slots are nodes. */
export const CanaryBadge = ({ service, slot, task }) =>
  isWanted(task) && service?.Pyswarm?.Canaries?.Slots.includes(String(slot ?? task.NodeID)) && html`<${Badge} tone="busy">canary<//>`;

/** Returns the functions that give the `hostname` of a task's node, and its `outage` for `TaskState`. */
export function useTaskHosts() {
  const { data } = useNodes();
  const nodes = new Map(data?.map((node) => [node.ID, node]));
  return {
    hostname: (task) => nodes.get(task.NodeID)?.Description?.Hostname ?? task.NodeID ?? "",
    outage(task) {
      const state = nodes.get(task.NodeID)?.Status.State ?? (data ? "removed" : "unknown");
      return task.NodeID && state !== "ready" && state;
    },
  };
}

/** Renders the tasks of one `service` or `node`. */
export function Tasks({ service, node }) {
  const [filter, id] = service ? ["service", service.ID] : ["node", node.ID];
  const result = useApi("/tasks", { query: { filters: JSON.stringify({ [filter]: { [id]: true } }) }, on: ["task", "service"] });
  const { hostname, outage } = useTaskHosts();
  const user = useSession();
  const state = ({ NodeID, Slot, Status, DesiredState, Pyswarm }) => html`
    <div class="toolbar">
      <${TaskState} state=${Status.State} desired=${DesiredState} outage=${outage({ NodeID })} />
      <${CanaryBadge} service=${service} slot=${Slot} task=${{ NodeID, DesiredState }} />
    </div>
    ${(Status.Err || Pyswarm.WaitingFor) && html`<p class="task-note">${sentenceCase(taskError(Status.Err || Pyswarm.WaitingFor))}</p>`}`;
  const columns = [
    { title: "Name", sort: (task) => task.Pyswarm.Name, cell: (task) => html`<a href=${href(`/services/${task.ServiceID}`)}>${taskName(task.Pyswarm.Name)}</a>` },
    { title: "Node", sort: hostname, cell: (task) => task.NodeID && html`<a href=${href(`/nodes/${task.NodeID}`)}>${hostname(task)}</a>` },
    { title: "State", sort: (task) => task.Status.State, cell: state },
    { title: "Since", wide: true, cell: (task) => html`<${Ago} time=${task.Status.Timestamp} />` },
    {
      title: "Open",
      cell: (task) => html`
        <div class="toolbar">
          ${task.NodeID && html`<a href=${href("/logs", { task: task.ID })} aria-label="Logs of ${task.Pyswarm.Name}">Logs</a>`}
          ${task.Status.State === "running" && !outage(task) && may(user, "operator") && html`
            <a href=${href("/shell", { task: task.ID })} aria-label="Shell in ${task.Pyswarm.Name}">Shell</a>`}
        </div>`,
    },
  ];
  return html`
    <${Card} title="Tasks" flush>
      <${Loaded} result=${result}>${(tasks) => html`
        <${Table} label="Tasks" rows=${[...tasks].sort(wantedFirst)} rowKey=${(task) => task.ID} columns=${columns} empty=${html`<${Empty} title="No tasks">${HINTS[filter]}<//>`} />`}
      <//>
    <//>`;
}
