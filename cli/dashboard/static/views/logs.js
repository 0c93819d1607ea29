// Live logs of a task, a service or a stack, with search.

import { Choice } from "../components/choice.js";
import { Card, Empty, Page } from "../components/page.js";
import { Badge, Command } from "../components/parts.js";
import { stackOf } from "../components/services.js";
import { lines, status, useApi } from "../lib/api.js";
import { capitalized, command, count, moment, patternOf, plural, sentenceCase } from "../lib/format.js";
import { go, href, setQuery } from "../lib/router.js";
import { html, useEffect, useLayoutEffect, useMemo, useRef, useState, useStylesheet } from "../lib/ui.js";

const KEPT_LINES = 5000;
/** With long lines, the page keeps fewer, so that their text stays within this size. */
const KEPT_CHARS = 20_000_000;
const SHOWN_LINES = 500;
/** How much of a line is shown. The search covers the whole line. */
const SHOWN_CHARS = 4096;
const RENDER_MS = 150;
const RETRY_MS = 3000;
const COLOURS = 4;
const KINDS = ["task", "service", "stack"];
/** The choices for `since`. With a period, the log includes the saved logs of tasks whose containers are gone. */
const PERIODS = { "": "Present containers", "1h": "Last hour, with saved logs", "24h": "Last day, with saved logs", "168h": "Last week, with saved logs" };

/** Drops the codes for colours, and writes out other control characters and those that reorder text. */
const printable = (text) =>
  text
    .replace(/\x1b\[[\d;]*m/g, "")
    .replace(/[\x00-\x08\x0a-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/g, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`);

/** Returns as many of the last lines as the page keeps. */
function lastOf(lines) {
  let chars = 0;
  return lines.slice(lines.findLastIndex((line) => (chars += line.text.length) > KEPT_CHARS) + 1).slice(-KEPT_LINES);
}

/**
 * Follows the log of a task, service or stack, and returns its latest lines, sorted by time, with the connection's
 * state. A stream has the services that existed when it was opened, so it is opened again when `serviceIds` changes. A
 * hidden tab does not follow, as all tabs share the browser's six connections.
 */
function useLog(source, serviceIds) {
  const [log, setLog] = useState({ lines: [], nodeIds: new Set(), warnings: [] });
  const reopen = useRef();
  useEffect(() => void reopen.current?.(), [serviceIds]);
  useEffect(() => {
    const state = { ...log };
    const tasks = new Map();
    let arrived = [];
    let arrivedChars = 0;
    let number = 0;
    let request, renderTimer, retryTimer;

    function render() {
      clearTimeout(renderTimer);
      renderTimer = null;
      const all = [...state.lines, ...arrived].sort((a, b) => (a.time < b.time ? -1 : +(a.time > b.time)));
      state.lines = lastOf(all);
      state.isCut ||= state.lines.length < all.length;
      [arrived, arrivedChars] = [[], 0];
      setLog({ ...state });
    }
    function update(changes) {
      Object.assign(state, changes);
      renderTimer ??= setTimeout(render, RENDER_MS);
    }
    function take(value, seenUntil, overlapping) {
      if (Array.isArray(value)) {
        const [time, id, isStderr, text] = value;
        if (time <= seenUntil.get(id)) overlapping.add(id);
        else if (arrived.push({ key: number++, time, task: tasks.get(id), isStderr, text: printable(text) }) > KEPT_LINES || (arrivedChars += text.length) > KEPT_CHARS) render();
      } else if (value.Task && !tasks.has(value.Task)) {
        tasks.set(value.Task, { id: value.Task, label: [value.Name, value.Node].filter(Boolean).join("@"), colour: tasks.size % COLOURS });
        state.firstTask ??= tasks.get(value.Task);
        state.nodeIds.add(value.NodeID);
      } else if (value.Cut) state.isCut ||= !overlapping.has(value.Cut);
      else if (value.Warning) state.warnings = [...new Set([...state.warnings, value.Warning])];
      else if (value.Error) throw new Error(value.Error);
      update();
    }
    async function follow() {
      request?.abort();
      clearTimeout(retryTimer);
      if (document.hidden) return;
      const { signal } = (request = new AbortController());
      // Each connection starts with earlier lines, of which the page may have some.
      const seenUntil = new Map([...state.lines, ...arrived].map((line) => [line.task.id, line.time]));
      const overlapping = new Set();
      try {
        for await (const line of lines("/logs", { query: source, signal })) {
          const value = JSON.parse(line);
          if (value.Connected) update({ phase: "live", error: null, warnings: [], nodeIds: new Set(value.NodeIDs), isFinal: value.IsFinal });
          else take(value, seenUntil, overlapping);
        }
        update({ phase: "ended" });
        // Other streams end when a daemon stops or the service is replaced, and are opened again.
        if (!state.isFinal) retryTimer = setTimeout(follow, RETRY_MS);
      } catch (error) {
        if (signal.aborted) return;
        update({ phase: "failed", error });
        retryTimer = setTimeout(follow, RETRY_MS);
      }
    }
    follow();
    reopen.current = follow;
    document.addEventListener("visibilitychange", follow);
    return () => {
      document.removeEventListener("visibilitychange", follow);
      request?.abort();
      clearTimeout(renderTimer);
      clearTimeout(retryTimer);
    };
  }, []);
  return log;
}

/**
 * Parses a search into a filter for lines and a pattern for highlights. A term is a word or a phrase in double quotes.
 * A line passes if its text has all the terms, and none of the terms that begin with a minus.
 */
function searchOf(text) {
  const [wanted, unwanted] = [[], []];
  for (const [, minus, phrase, word] of text.toLowerCase().matchAll(/(-?)(?:"([^"]*)"?|(\S*))/g)) {
    if (phrase || word) (minus ? unwanted : wanted).push(phrase || word);
  }
  return {
    marks: wanted.length ? new RegExp(`(${wanted.map(patternOf).join("|")})`, "i") : null,
    passes(line) {
      const lowered = line.text.toLowerCase();
      return wanted.every((term) => lowered.includes(term)) && !unwanted.some((term) => lowered.includes(term));
    },
  };
}

/** Returns the part of a long line that is shown: its beginning, or else the text around its first match. */
function excerptOf(text, marks) {
  if (text.length <= SHOWN_CHARS) return { text };
  const match = marks?.exec(text);
  const start = match && match.index + match[0].length > SHOWN_CHARS ? Math.max(match.index - SHOWN_CHARS / 8, 0) : 0;
  const more = text.length - start - SHOWN_CHARS;
  return {
    before: start > 0 && `${plural(start, "character")} … `,
    text: text.slice(start, start + SHOWN_CHARS),
    after: more > 0 && ` … and ${plural(more, "more character")}`,
  };
}

function LineText({ line, marks }) {
  const { before, text, after } = excerptOf(line.text, marks);
  return html`<span>${before}${marks ? text.split(marks).map((part, index) => (index % 2 ? html`<mark>${part}</mark>` : part)) : text}${after}</span>`;
}

function Line({ line, marks, query: { q, stderr, since } }) {
  return useMemo(() => html`
    <div class="log-line ${line.isStderr ? "stderr" : ""}">
      <time datetime=${line.time} title=${line.time}>${moment(line.time)}</time>
      <a class="colour-${line.task.colour}" tabindex="-1" title="Only this task" href=${href("/logs", { task: line.task.id, q, stderr, since })}>${line.task.label}</a>
      <${LineText} line=${line} marks=${marks} />
    </div>`, [line, marks, q, stderr, since]);
}

function Log({ kind, target, query, serviceIds, onTaskName }) {
  const log = useLog({ [kind]: target, since: query.since }, serviceIds);
  useEffect(() => onTaskName(log.firstTask?.label), [log.firstTask]);
  // While the user reads further up, the lines stay as they were.
  const [paused, setPaused] = useState(null);
  const [limit, setLimit] = useState(SHOWN_LINES);
  const box = useRef();
  const fromEnd = useRef(0);
  const search = useMemo(() => searchOf(query.q ?? ""), [query.q]);
  const kept = paused ?? log.lines;
  const found = kept.filter((line) => (!query.stderr || line.isStderr) && search.passes(line));

  useLayoutEffect(() => {
    box.current.scrollTop = box.current.scrollHeight - box.current.clientHeight - (paused ? fromEnd.current : 0);
  }, [kept, limit, search, query.stderr, paused === null]);
  const onScroll = ({ target: { scrollHeight, scrollTop, clientHeight } }) => {
    fromEnd.current = scrollHeight - scrollTop - clientHeight;
    if (fromEnd.current > 40 && !paused) setPaused(kept);
  };
  const toggle = () => {
    setPaused(paused ? null : kept);
    setLimit(SHOWN_LINES);
  };
  const showEarlier = () => {
    setPaused(kept);
    setLimit(limit + SHOWN_LINES);
  };

  // The stream stays open and silent while a node, its engine or the leader is down, so outages are taken from the
  // status. Any node may have saved logs.
  const isOutage = ({ ID, Severity }) => {
    if (ID === "swarm/leader") return Severity === "error";
    const nodeId = ID.match(/^node\/([^/]+)(\/heartbeats)?$/)?.[1];
    return nodeId && (Boolean(query.since) || log.nodeIds.has(nodeId));
  };
  const outages = status.use().data?.Problems.filter(isOutage) ?? [];
  const isIncomplete = outages.length > 0 || log.warnings.length > 0;
  const live = paused ? ["warning", "Paused"] : isIncomplete ? ["warning", "Incomplete"] : ["ok", "Following"];
  const [tone, state] = { live, ended: ["neutral", "Ended"], failed: ["error", "Not connected"] }[log.phase] ?? ["busy", "Connecting"];
  const words = kind === "stack" ? ["compose", "-p", target, "logs"] : ["service", "logs"];
  const options = query.since ? ["--since", query.since] : [];
  return html`
    ${log.error && html`<p class="notice error" role="alert">${sentenceCase(log.error.message).replace(/\.$/, "")}. Trying again.</p>`}
    ${log.warnings.map((text) => html`<p class="notice warning" role="status">${sentenceCase(text)}</p>`)}
    ${log.isCut && html`<p class="notice" role="status">This log is cut: earlier lines are left out, also from the search. The command below prints all lines.</p>`}
    ${outages.length > 0 && html`<p class="notice warning" role="status">Lines may be missing. ${outages.map(({ Title }) => `${Title}. `)}<a href=${href("/")}>Open the status</a></p>`}
    <${Card} flush>
      <div class="table-bar log-bar">
        <input type="search" placeholder='Search (/): word "a phrase" -not' aria-label="Search the logs" value=${query.q ?? ""}
          onInput=${(event) => setQuery({ q: event.target.value })} />
        <label><input type="checkbox" checked=${Boolean(query.stderr)} onChange=${(event) => setQuery({ stderr: event.target.checked ? 1 : null })} /> Only stderr</label>
        <span class="muted log-count">${found.length < kept.length && `${count(found.length)} of `}${log.isCut && "the last "}${plural(kept.length, "line")}</span>
        <span role="status"><${Badge} tone=${tone}>${state}<//></span>
        <button type="button" class=${paused ? "primary" : ""} onClick=${toggle}>${paused ? "Follow" : "Pause"}</button>
      </div>
      <div class="log" ref=${box} role="log" aria-live="off" aria-label="Log lines" tabindex="0" onScroll=${onScroll}>
        ${found.length > limit && html`<button type="button" onClick=${showEarlier}>Show earlier lines</button>`}
        <div class="log-lines">${found.slice(-limit).map((line) => html`<${Line} key=${line.key} line=${line} marks=${search.marks} query=${query} />`)}</div>
        ${!found.length && kept.length > 0 && html`<${Empty} title="No line matches">Change the search, or choose a longer period.<//>`}
        ${!kept.length && isIncomplete && html`<${Empty} title="No line has arrived">The log may have lines that cannot be read now.<//>`}
        ${!kept.length && !isIncomplete && log.phase === "live" && html`<${Empty} title="No output yet">Lines appear as tasks write them. If no task runs, the <a href=${href("/")}>status</a> says why.<//>`}
        ${!kept.length && !isIncomplete && log.phase === "ended" && html`<${Empty} title="No lines" />`}
      </div>
    <//>
    <${Command} text=${command("pyswarm", ...words, ...options, "--follow", ...(kind === "stack" ? [] : [target]))} />`;
}

export function Logs({ query }) {
  useStylesheet("views/logs.css");
  const { data: services, error } = useApi("/services", { on: (event) => event.Type === "service" && event.Action !== "update" });
  const kind = KINDS.find((each) => query[each]);
  const target = query[kind];
  const [taskName, setTaskName] = useState();
  const isFollowed = (service) => (kind === "stack" ? stackOf(service) === target : service.Spec.Name === target);
  const serviceIds = services?.filter(isFollowed).map((service) => service.ID).sort().join();
  const names = {
    stack: [...new Set(services?.map(stackOf).filter(Boolean))].sort(),
    service: services?.map((service) => service.Spec.Name).sort() ?? [],
  };
  const chosen = kind ? `${kind}=${services?.find((service) => service.ID === target)?.Spec.Name ?? target}` : "";
  const isListed = Object.entries(names).some(([each, listed]) => listed.some((name) => `${each}=${name}` === chosen));
  const choose = (event) => {
    const [, each, name] = event.target.value.match(/^(\w+)=(.*)$/s);
    go("/logs", { [each]: name, q: query.q, stderr: query.stderr, since: query.since });
  };
  const picker = html`
    <select class="log-source" aria-label="Source of the logs" value=${chosen} onChange=${choose}>
      ${!isListed && html`<option value=${chosen} disabled>${kind ? `${capitalized(kind)} ${(kind === "task" && taskName) || target}` : "Choose a source"}</option>`}
      ${Object.entries(names).map(([each, listed]) => html`
        <optgroup label="${capitalized(each)}s">${listed.map((name) => html`<option value="${each}=${name}">${name}</option>`)}</optgroup>`)}
    </select>
    <${Choice} label="Period" name="since" value=${query.since ?? ""} options=${PERIODS} />`;
  const links = (each) => names[each].length > 0 && html`
    <${Card} title="${capitalized(each)}s">
      <p class="chips">${names[each].map((name) => html`<a key=${name} href=${href("/logs", { [each]: name })}>${name}</a>`)}</p>
    <//>`;
  return html`
    <${Page} title="Logs" actions=${kind && picker}>
      ${kind && (services || error) ? html`<${Log} key="${kind} ${target} ${query.since}" kind=${kind} target=${target} query=${query} serviceIds=${serviceIds} onTaskName=${setTaskName} />`
      : !services ? html`<p class="loading" role="status">Loading…</p>`
      : services.length ? html`<p class="muted">Choose whose output to follow, from all nodes.</p>${links("stack")}${links("service")}`
      : html`<${Card}><${Empty} title="No services" command="pyswarm compose up">Deploy a project, and its output appears here.<//><//>`}
    <//>`;
}
