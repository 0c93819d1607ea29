// The table of a service's or a node's tasks.

import { may, useApi, useSession } from "../lib/api.js";
import { sentenceCase, taskError, taskName } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { Card, Empty, Loaded } from "./page.js";
import { Ago, Badge } from "./parts.js";
import { compare, Table } from "./table.js";

const TONES = { running: "ok", failed: "error", rejected: "error", orphaned: "warning", complete: "neutral", shutdown: "neutral", remove: "neutral" };
const HINTS = { service: "Scale the service to start some.", node: "An active node gets tasks when services are created, scaled or updated." };
const isWanted = (task) => task.DesiredState === "running";
const wantedFirst = (a, b) => isWanted(b) - isWanted(a) || compare(a.Pyswarm.Name, b.Pyswarm.Name) || new Date(b.CreatedAt) - new Date(a.CreatedAt);

/** Renders a badge with a task's state. A task that still runs, but was told to end, is shown as "stopping". */
export function TaskState({ state, desired }) {
  const isStopping = state === "running" && desired !== "running" && desired !== "complete";
  return html`<${Badge} tone=${isStopping ? "warning" : TONES[state] ?? "busy"}>${isStopping ? "stopping" : state}<//>`;
}

/** Returns a function that names a task's node. */
export function useHostnames() {
  const hostnames = new Map(useApi("/nodes").data?.map((node) => [node.ID, node.Description?.Hostname]));
  return (task) => hostnames.get(task.NodeID) ?? task.NodeID ?? "";
}

/** Renders the tasks of one service or node. `filter` is `service` or `node`, and `id` is that object's id. */
export function Tasks({ filter, id }) {
  const result = useApi("/tasks", { query: { filters: JSON.stringify({ [filter]: { [id]: true } }) }, on: ["task", "service"] });
  const hostname = useHostnames();
  const user = useSession();
  const state = ({ Status, DesiredState, Pyswarm }) => html`
    <${TaskState} state=${Status.State} desired=${DesiredState} />
    ${(Status.Err || Pyswarm.WaitingFor) && html`<p class="task-note">${sentenceCase(taskError(Status.Err || Pyswarm.WaitingFor))}</p>`}`;
  const columns = [
    { title: "Name", sort: (task) => task.Pyswarm.Name, cell: (task) => html`<a href=${href(`/services/${task.ServiceID}`)} class="long">${taskName(task.Pyswarm.Name)}</a>` },
    { title: "Node", sort: hostname, cell: (task) => task.NodeID && html`<a href=${href(`/nodes/${task.NodeID}`)}>${hostname(task)}</a>` },
    { title: "State", sort: (task) => task.Status.State, cell: state },
    { title: "Since", wide: true, cell: (task) => html`<${Ago} time=${task.Status.Timestamp} />` },
    {
      title: "Open",
      cell: (task) => html`
        <div class="toolbar">
          ${task.NodeID && html`<a href=${href("/logs", { task: task.ID })} aria-label="Logs of ${task.Pyswarm.Name}">Logs</a>`}
          ${task.Status.State === "running" && may(user, "operator") && html`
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
