// The targets of notifications. Their URLs are secrets, so the swarm gives the page only each URL's scheme.

import { may, useApi, useSession } from "../lib/api.js";
import { sentenceCase } from "../lib/format.js";
import { html } from "../lib/ui.js";
import { Card, Empty, Loaded } from "./page.js";
import { Ago, Badge } from "./parts.js";
import { Table } from "./table.js";

/** How often the targets are polled, as a delivery fails or succeeds without an event. */
const INTERVAL_MS = 10000;

function state({ FailingSince, Error }) {
  if (!FailingSince) return html`<${Badge} tone="ok">ok<//>`;
  return html`
    <${Badge} tone="warning">failing<//> <span class="muted">began <${Ago} time=${FailingSince} /></span>
    <p class="long">${sentenceCase(Error)}</p>`;
}

const COLUMNS = [
  { title: "Target", cell: (target) => html`<strong>${target.Name}</strong>` },
  { title: "Scheme", cell: (target) => target.Scheme },
  { title: "State", cell: state },
];

/**
 * Renders the table of notification targets. Renders nothing unless the user is an admin, as only admins may list them.
 */
export function NotifyTargets() {
  const mayList = may(useSession(), "admin");
  const result = useApi(mayList ? "/pyswarm/notify" : null, { everyMs: INTERVAL_MS });
  if (!mayList) return null;
  const silentUntil = result.data?.SilentUntil;
  const silence = silentUntil && html`<${Badge} tone="warning">silence ends <${Ago} time=${silentUntil} /><//>`;
  return html`
    <${Card} title="Notifications" actions=${silence} flush>
      <${Loaded} result=${result}>${({ Targets }) => html`
        <${Table} label="notification targets" rows=${Targets} rowKey=${(target) => target.Name} columns=${COLUMNS}
          empty=${html`
            <${Empty} title="Nobody is told of problems" command="pyswarm notify add --help">
              The swarm can send its problems by mail, to ntfy, to a chat or to a webhook.
            <//>`} />`}
      <//>
    <//>`;
}
