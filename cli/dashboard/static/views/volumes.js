// Volumes of all nodes with their usage, standbys and backups.

import { Action } from "../components/action.js";
import { stepProgress } from "../components/operations.js";
import { Card, Empty, Loaded, Page } from "../components/page.js";
import { Ago, Badge } from "../components/parts.js";
import { compare, matcher, Table } from "../components/table.js";
import { CACHE, lastBackup, usage } from "../components/volume_cells.js";
import { may, post, status, useApi, useSession } from "../lib/api.js";
import { bytes, capitalized, command, duration, onHost, sentenceCase } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html } from "../lib/ui.js";

const MAX_NOTICES = 5;
const RECENT_MS = 24 * 3600 * 1000;
const NONE = html`<span class="muted">–</span>`;
const STATE_TONES = { running: "busy", aborting: "warning", completed: "ok", failed: "error" };

const refOf = (volume) => onHost(volume.Pyswarm.Hostname, volume.Name);
const slotsOf = (volume) => volume.Pyswarm.Claims.map((claim) => [claim.ServiceID, claim.Slot ? `${claim.ServiceName}.${claim.Slot}` : claim.ServiceName]);
const searchTextOf = (volume) => `${refOf(volume)} ${slotsOf(volume).map(([, name]) => name).join(" ")}`;
const isRunning = (operation) => operation.State === "running" || operation.State === "aborting";
const shortName = (name) => (/^[0-9a-f]{64}$/.test(name) ? name.slice(0, 12) : name);

function usedBy(volume) {
  const containers = volume.Pyswarm.UsedBy.length;
  if (!volume.Pyswarm.Claims.length) return html`<span class="muted">${containers ? `${containers} container${containers > 1 ? "s" : ""}` : "unused"}</span>`;
  return slotsOf(volume).map(([id, name], index) => html`${index > 0 && ", "}<a href=${href(`/services/${id}`)}>${name}</a>`);
}

function synchronous({ Hostname, State, OutOfSyncBytes, Warnings }) {
  const tone = Warnings ? "warning" : State === "current" ? "ok" : "busy";
  const parts = [Hostname, "sync", State, OutOfSyncBytes && `${bytes(OutOfSyncBytes)} left`];
  return html`<${Badge} tone=${tone}>${parts.filter(Boolean).join(", ")}<//>`;
}

function standby({ Pyswarm: { Standby } }) {
  if (Standby?.State) return synchronous(Standby);
  if (Standby?.Age === undefined) return Standby?.IsWanted ? html`<${Badge} tone=${Standby.Warnings ? "warning" : "busy"}>pending<//>` : NONE;
  return html`<${Badge} tone=${Standby.Warnings ? "warning" : "ok"}>${Standby.Hostname}, ${duration(Standby.Age)} old<//>`;
}

function copyElsewhere({ Pyswarm: { Protection, Settings } }) {
  if (Settings?.IsCache && !Protection?.Copies) return CACHE;
  if (!Protection) return NONE;
  const { Copies, Problem } = Protection;
  const tone = Problem ? "warning" : Copies ? "ok" : "busy";
  return html`<span title=${Problem && sentenceCase(Problem)}><${Badge} tone=${tone}>${Copies?.join(", ") ?? (Problem ? "none" : "pending")}<//></span>`;
}

const BackUp = ({ volume, isBusy }) => html`
  <${Action} label="Back up" title="Back up ${refOf(volume)}" command=${command("pyswarm", "volume", "backup", onHost(volume.Pyswarm.NodeRef ?? volume.Pyswarm.Hostname, volume.Name))}
    disabled=${isBusy && "Another operation on this volume is running"} done="The backup has started."
    run=${() => post("/backup", { query: { name: volume.Name, node: volume.Pyswarm.NodeID, "max-pause": "5m" } })}>
    ${volume.Pyswarm.Usage?.FileSystem === "btrfs"
      ? html`<p>The backup is read from a snapshot, so tasks keep running.</p>`
      : html`<p class="notice warning">This volume has no snapshots. Containers that write to it are paused while the last changes are copied, for up to 5 minutes.</p>`}
  <//>`;

function VolumeList({ data, operations }) {
  const busy = new Set(operations.filter(isRunning).map((operation) => operation.Name));
  const problems = data.Volumes.flatMap(({ Pyswarm }) => [Pyswarm.Usage?.Problem, ...(Pyswarm.Standby?.Warnings ?? [])]);
  const notices = [...new Set([...data.Warnings, ...problems].filter(Boolean))];
  // These columns are left out without a leader, as only the leader knows their values.
  const measured = status.use().data?.Stale ? [] : [
    { title: "Usage", wide: true, sort: ({ Pyswarm: { Usage } }) => Usage?.UsedBytes / Usage?.SizeBytes || null, cell: usage },
    { title: "Last backup", sort: (volume) => Date.parse(volume.Pyswarm.LastBackupAt) || null, cell: lastBackup },
    { title: "Standby", wide: true, cell: standby },
    { title: "Copy elsewhere", wide: true, cell: copyElsewhere },
  ];
  const columns = [
    { title: "Name", sort: (volume) => volume.Name, cell: (volume) => html`<strong title=${volume.Name}>${shortName(volume.Name)}</strong>` },
    { title: "Node", sort: (volume) => volume.Pyswarm.Hostname, cell: ({ Pyswarm }) => html`<a href=${href(`/nodes/${Pyswarm.NodeID}`)}>${Pyswarm.Hostname}</a>` },
    { title: "Used by", wide: true, cell: usedBy },
    ...measured,
    { title: "Action", cell: (volume) => html`<${BackUp} volume=${volume} isBusy=${busy.has(refOf(volume))} />` },
  ];
  // The volumes in which services keep data come first.
  const rows = data.Volumes.toSorted((a, b) => !a.Pyswarm.Claims.length - !b.Pyswarm.Claims.length || compare(a.Name, b.Name));
  return html`
    ${notices.slice(0, MAX_NOTICES).map((text) => html`<p class="notice warning" key=${text}>${sentenceCase(text)}</p>`)}
    ${notices.length > MAX_NOTICES && html`<p class="muted">And ${notices.length - MAX_NOTICES} more warnings, which <code>pyswarm volume ls</code> prints.</p>`}
    <${Card} flush>
      <${Table} label="volumes" rows=${rows} rowKey=${(volume) => `${volume.Pyswarm.NodeID}/${volume.Name}`} columns=${columns}
        search=${searchTextOf}
        empty=${html`
          <${Empty} title="No volumes" command="pyswarm service update --mount-add type=volume,source=data,target=/data SERVICE">
            A volume is created when a service first mounts it.
          <//>`} />
    <//>`;
}

function progress(operation) {
  if (operation.State === "running") return stepProgress(operation);
  return sentenceCase(operation.Error || operation.Warnings?.join(" ") || "");
}

const OPERATION_COLUMNS = [
  { title: "Operation", cell: (operation) => `${capitalized(operation.Kind)} of ${operation.Name}` },
  { title: "State", cell: ({ State }) => html`<${Badge} tone=${STATE_TONES[State]}>${State}<//>` },
  { title: "Started", wide: true, cell: (operation) => html`<${Ago} time=${operation.CreatedAt} />` },
  { title: "Details", cell: progress },
];

function trigger(backup) {
  if (backup.Scheduled) return "schedule";
  return backup.ForDeployment ? "deployment" : "manual";
}

const BACKUP_COLUMNS = [
  { title: "Volume", sort: (backup) => backup.Volume, cell: (backup) => html`<span class="name">${onHost(backup.Hostname, shortName(backup.Volume))}</span>` },
  { title: "Created", sort: (backup) => Date.parse(backup.CreatedAt), cell: (backup) => html`<${Ago} time=${backup.CreatedAt} />` },
  { title: "Size", numeric: true, sort: (backup) => backup.SizeBytes, cell: (backup) => bytes(backup.SizeBytes) },
  { title: "Added", numeric: true, wide: true, sort: (backup) => backup.AddedBytes, cell: (backup) => bytes(backup.AddedBytes) },
  { title: "Store", wide: true, sort: (backup) => backup.Store, cell: (backup) => [backup.Store, ...(backup.Hosts ?? []).slice(1)].join(", ") },
  { title: "Trigger", wide: true, cell: trigger },
  { title: "Verified", wide: true, cell: (backup) => (backup.VerifiedAt ? html`<${Ago} time=${backup.VerifiedAt} />` : NONE) },
  { title: "ID", wide: true, cell: (backup) => html`<code>${backup.ID.slice(0, 12)}</code>` },
];

/**
 * Returns the operations worth showing: those that are running, and those that failed within a day and were not
 * followed by another of the same kind and name. `operations` must have the newest first.
 */
function noteworthy(operations) {
  const seen = new Set();
  return operations.filter((operation) => {
    const isLatest = seen.size < seen.add(`${operation.Kind} ${operation.Name}`).size;
    return isRunning(operation) || (isLatest && operation.State === "failed" && Date.now() - new Date(operation.UpdatedAt) < RECENT_MS);
  });
}

export function Volumes({ query }) {
  const mayList = may(useSession(), "operator");
  const on = ["backup", "operation", "standby", "service"];
  const volumes = useApi(mayList ? "/pyswarm/volumes" : null, { on, everyMs: 15000 });
  const backups = useApi("/pyswarm/backups", { on });
  const operations = useApi("/pyswarm/operations", { on, everyMs: 2000 }).data ?? [];
  const shown = noteworthy(operations);
  // A backup is also found by the services that use its volume.
  const texts = new Map(volumes.data?.Volumes.map((volume) => [refOf(volume), searchTextOf(volume)]));
  const isFound = ({ Hostname, Volume }) => matcher(query.q ?? "")(texts.get(onHost(Hostname, Volume)) ?? onHost(Hostname, Volume));
  return html`
    <${Page} title="Volumes">
      ${mayList
        ? html`<${Loaded} result=${volumes}>${(data) => html`<${VolumeList} data=${data} operations=${operations} />`}<//>`
        : html`<p class="notice">Listing volumes needs the role operator, which an admin can give you with <code>pyswarm user update</code>. Viewers see backups and operations.</p>`}
      ${shown.length > 0 && html`
        <${Card} flush title="Running and failed operations">
          <${Table} label="operations" rows=${shown} rowKey=${(operation) => operation.ID} columns=${OPERATION_COLUMNS} />
        <//>`}
      <${Card} flush title="Backups">
        <${Loaded} result=${backups}>${(data) => html`
          <${Table} label="backups" rowKey=${(backup) => backup.ID} columns=${BACKUP_COLUMNS}
            rows=${data.filter(isFound).sort((a, b) => Date.parse(b.CreatedAt) - Date.parse(a.CreatedAt))}
            empty=${html`
              <${Empty} title=${data.length ? "No backups match the filter" : "No backups"} command="pyswarm volume update VOLUME --backup-every 6h --backup-max-pause 30s">
                Choose Back up beside a volume, or give it a schedule. A plain or xfs volume pauses its tasks for each backup, for at most that long.
              <//>`} />`}
        <//>
      <//>
    <//>`;
}
