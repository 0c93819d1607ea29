// A project's data: its volumes and paths, its last drill, what is set aside, and what is in the trash.

import { may, status, useApi, useSession } from "../lib/api.js";
import { bytes, command, duration, sentenceCase } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { LastDrill } from "./drills.js";
import { Card, Loaded } from "./page.js";
import { Ago, Command } from "./parts.js";
import { Problems } from "./problems.js";
import { Table } from "./table.js";
import { lastBackup, usage } from "./volume_cells.js";

/** How often the data is polled, as the trash changes without an event. Each poll asks all hosts. */
const INTERVAL_MS = 15000;
const REASONS = { replaced: "Replaced by a restore", unsent: "Left by a failover", standby: "A former standby", deleted: "Back from the trash" };

const placeOf = (item) => item.Pyswarm ?? item;

function size(volume) {
  const { Usage, BackupBytes, LastBackupAt } = volume.Pyswarm;
  if (Usage?.SizeBytes || Usage?.IsDamaged) return usage(volume);
  if (BackupBytes) return html`<span title="At the last backup">${bytes(BackupBytes)}</span>`;
  return html`<span class="muted" title="Data is measured when it is backed up">${LastBackupAt ? "–" : "not measured"}</span>`;
}

const VOLUME_COLUMNS = [
  { title: "Size", cell: size },
  { title: "Last backup", cell: lastBackup },
];
const SET_ASIDE_COLUMNS = [
  { title: "Why", cell: ({ Pyswarm }) => REASONS[Pyswarm.SetAside.Reason] },
  // The time is that of 1970 if it is not known.
  { title: "When", cell: ({ Pyswarm: { SetAside } }) => html`<${Ago} time=${Date.parse(SetAside.At) > 0 && SetAside.At} />` },
];
const TRASH_COLUMNS = [
  { title: "Size", cell: (entry) => (entry.DiskBytes ? bytes(entry.DiskBytes) : "–") },
  { title: "Deleted", cell: (entry) => html`<${Ago} time=${entry.DeletedAt} />` },
  { title: "Expires in", cell: (entry) => duration(Math.max(Date.parse(entry.ExpiresAt) - Date.now(), 0) / 1000) },
];

/** Renders a card with each item's name, host, further `columns` and command. Renders nothing without items. */
function Items({ title, items, columns, actions }) {
  if (!items.length) return null;
  const all = [
    { title: "Name", cell: (item) => html`<strong class="long data-name" title=${item.Name}>${item.Title}</strong>` },
    { title: "Host", cell: (item) => html`<a href=${href(`/nodes/${placeOf(item).NodeID}`)}>${placeOf(item).Hostname}</a>` },
    ...columns,
    { title: "Command", wide: true, cell: (item) => html`<${Command} text=${item.Command} />` },
  ];
  return html`
    <${Card} title=${title} actions=${actions} flush>
      <${Table} label=${title} rows=${items} rowKey=${(item) => `${placeOf(item).NodeID}/${item.ID ?? item.Name}`} columns=${all} />
    <//>`;
}

/** Returns the `useApi` result for a project's data, with `hasData`. Nothing is fetched for a viewer. */
export function useProjectData(project) {
  const mayList = may(useSession(), "operator");
  const path = mayList ? `/pyswarm/projects/${encodeURIComponent(project)}/data` : null;
  const result = useApi(path, { on: ["backup", "operation"], everyMs: INTERVAL_MS });
  return { ...result, mayList, hasData: ["Volumes", "SetAside", "Trash"].some((kind) => result.data?.[kind].length) };
}

/**
 * Renders the result of `useProjectData`. The problems of the data come first, except for those in `shownProblems`.
 * They have the command that returns to the data that a failover has left behind.
 */
export function ProjectData({ project, result, shownProblems, isDeployed }) {
  const { Volumes = [], SetAside = [], Trash = [] } = result.data ?? {};
  const names = new Set([...Volumes, ...SetAside].map((volume) => volume.Name));
  const problems = (status.use().data?.Problems ?? []).filter(
    ({ ID, Kind, Name }) => Kind === "volume" && names.has(Name.replace(/^[^/:]+[/:]/, "")) && !shownProblems.some((shown) => shown.ID === ID),
  );
  const backUpAll = html`<${Command} text=${command("pyswarm", "compose", "-p", project, "backup")} />`;
  return html`
    <${Problems} problems=${problems} />
    ${result.mayList
      ? html`<${Loaded} result=${result} what="The list of data">${({ Warnings }) => html`
          ${Warnings.map((text) => html`<p class="notice warning" key=${text}>${sentenceCase(text)}</p>`)}
          <${Items} title="Data" items=${Volumes} columns=${VOLUME_COLUMNS} actions=${backUpAll} />`}
        <//>`
      : html`<p class="notice">Listing the data needs the role operator.</p>`}
    ${isDeployed && html`<${LastDrill} project=${project} isPossible=${Volumes.some((volume) => volume.Pyswarm.LastBackupAt)} />`}
    <${Items} title="Set aside" items=${SetAside} columns=${SET_ASIDE_COLUMNS} />
    <${Items} title="Trash" items=${Trash} columns=${TRASH_COLUMNS} />`;
}
