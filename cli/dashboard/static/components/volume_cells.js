// The cells that tables of volumes share.

import { bytes, duration } from "../lib/format.js";
import { html } from "../lib/ui.js";
import { Ago, Badge, Meter } from "./parts.js";

export function usage({ Name, Pyswarm: { Usage } }) {
  if (Usage?.IsDamaged) return html`<${Badge} tone="error">damaged<//>`;
  if (!Usage?.SizeBytes) return html`<span class="muted" title="Only volumes with a size are measured">no size</span>`;
  return html`<${Meter} value=${Usage.UsedBytes} max=${Usage.SizeBytes} label="Usage of ${Name}" text="${bytes(Usage.UsedBytes)} of ${bytes(Usage.SizeBytes)}" />`;
}

export const CACHE = html`<span class="muted" title="The volume is marked as a cache, and needs no copy">cache</span>`;

export function lastBackup({ Pyswarm: { LastBackupAt, Protection, Settings } }) {
  if (Settings?.IsCache && !LastBackupAt) return CACHE;
  const everyS = (Protection ?? Settings)?.BackupEvery;
  const isOverdue = everyS && LastBackupAt && Date.now() - new Date(LastBackupAt) > 2000 * everyS;
  return html`
    ${LastBackupAt ? html`<${Ago} time=${LastBackupAt} />` : html`<span class="muted">${everyS && !Protection?.Problem ? "pending" : "never"}</span>`}
    ${isOverdue ? html` <${Badge} tone="warning">overdue<//>` : everyS ? html`<span class="muted wide">, every ${duration(everyS)}</span>` : ""}`;
}
