// The table of a stack's or Compose project's last deployments, and the command that rolls it back.

import { useApi } from "../lib/api.js";
import { command } from "../lib/format.js";
import { html } from "../lib/ui.js";
import { Card } from "./page.js";
import { Ago, Badge, Command } from "./parts.js";
import { nameOf, stackOf } from "./services.js";
import { Table } from "./table.js";

/** How often the history is polled, as a deployment's state changes without an event. */
const INTERVAL_MS = 5000;
const PROJECT_LABEL = "pyswarm.compose.project";
const TONES = { healthy: "ok", applying: "busy", starting: "busy", "awaiting promotion": "busy", failed: "error", incomplete: "error", interrupted: "warning" };

/** Lists a deployment's changes, and says if it was made by a client that makes no backup first. */
function changesOf({ Note, IsObserved }) {
  return [Note.Changes.join(", "), IsObserved && "no backup before"].filter(Boolean).join("; ");
}

const COLUMNS = [
  { title: "Number", numeric: true, cell: (each) => each.Number },
  { title: "Created", cell: (each) => html`<${Ago} time=${each.CreatedAt} />` },
  { title: "User", wide: true, cell: (each) => [each.User, each.Note.Client].filter(Boolean).join(" on ") || "–" },
  { title: "Commit", wide: true, cell: ({ Note }) => (Note.Commit ? html`<code>${Note.Commit.replace(/^(\w{8})\w*/, "$1")}</code>` : "–") },
  {
    title: "Status",
    cell: ({ State, MissingImages }) => html`
      <${Badge} tone=${TONES[State]}>${State}<//>
      ${MissingImages.length > 0 && html`<br /><span class="muted">Image gone: ${MissingImages.join(", ")}</span>`}`,
  },
  { title: "Backup", wide: true, cell: (each) => html`<${Ago} time=${each.madeBackupAt} />` },
  { title: "Changes", cell: (each) => html`<span class="long">${changesOf(each)}</span>` },
];

/** Returns the number of the deployment that `number` stands for: its own, or that to which its rollbacks lead. */
function originOf(number, history) {
  const earlier = history.find((deployment) => deployment.Number === number)?.Note.RollbackTo;
  return earlier ? originOf(earlier, history) : number;
}

/**
 * Returns the deployments of the stack or project to which `services` belong. If it can return to another deployment
 * than the one that it runs, `target` is that deployment's number, and `back` the command.
 */
function useHistory(services) {
  const name = stackOf(services[0]);
  const { data } = useApi(name && `/pyswarm/projects/${encodeURIComponent(name)}/deployments`, { everyMs: INTERVAL_MS });
  const target = data?.find((deployment) => deployment.IsRollbackTarget)?.Number;
  const last = data?.at(-1);
  if (!target || (last.State === "healthy" && originOf(last.Number, data) === originOf(target, data))) return { data };
  const isProject = services.some(({ Spec }) => Spec.Labels?.[PROJECT_LABEL]);
  const words = isProject ? ["compose", "-p", name, "rollback"] : ["stack", "rollback", name];
  return { data, target, back: html`<${Command} text=${command("pyswarm", ...words, target)} />` };
}

/** Says that a service's rollback leaves the rest of its stack or project alone, and names the command that does not. */
export function StackRollback({ service }) {
  const { target, back } = useHistory([service]);
  return html`
    <p class="notice warning">
      This rolls back only ${nameOf(service)}. The other services of ${stackOf(service)} stay as they are.
      ${back && ` To return all of ${stackOf(service)} to deployment ${target}, cancel and run this command:`}
    </p>
    ${back}`;
}

/** Renders the deployments of the stack or project to which `services` belong, and the command for a rollback. */
export function History({ services }) {
  const { data, back } = useHistory(services);
  if (!data?.length) return null;
  // The API lists a backup with the deployment whose data it has, which is the one before.
  const rows = data.map((each) => ({ ...each, madeBackupAt: data.find(({ Number }) => Number === each.Number - 1)?.BackedUpAt }));
  return html`
    <${Card} title="History" actions=${back} flush>
      <${Table} label="History" rows=${rows.toReversed()} rowKey=${(each) => each.Number} columns=${COLUMNS} />
    <//>`;
}
