// The table of a stack's or Compose project's last deployments.

import { useApi } from "../lib/api.js";
import { command } from "../lib/format.js";
import { html } from "../lib/ui.js";
import { Card } from "./page.js";
import { Ago, Badge, Command } from "./parts.js";
import { Table } from "./table.js";

/** How often the history is polled, as a deployment's state changes without an event. */
const INTERVAL_MS = 5000;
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

/** Renders a project's deployments and the command for a rollback. Renders nothing for a stack without a history. */
export function History({ project, isStack }) {
  const { data } = useApi(`/pyswarm/projects/${encodeURIComponent(project)}/deployments`, { everyMs: INTERVAL_MS });
  if (!data?.length) return null;
  const target = data.find((each) => each.IsRollbackTarget);
  // The API lists a backup with the deployment whose data it has, which is the one before.
  const rows = data.map((each) => ({ ...each, madeBackupAt: data.find(({ Number }) => Number === each.Number - 1)?.BackedUpAt }));
  const words = isStack ? ["stack", "rollback", project] : ["compose", "-p", project, "rollback"];
  const back = target && html`<${Command} text=${command("pyswarm", ...words, target.Number)} />`;
  return html`
    <${Card} title="History" actions=${back} flush>
      <${Table} label="History" rows=${rows.toReversed()} rowKey=${(each) => each.Number} columns=${COLUMNS} />
    <//>`;
}
