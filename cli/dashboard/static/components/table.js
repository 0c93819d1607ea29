import { count, patternOf } from "../lib/format.js";
import { route, setQuery, useRemembered } from "../lib/router.js";
import { html, useEffect, useRef } from "../lib/ui.js";

const PAGE_ROWS = 50;
const collator = new Intl.Collator("en", { numeric: true });

export const compare = (a, b) => (typeof a === "string" && typeof b === "string" ? collator.compare(a, b) : (a ?? -1) - (b ?? -1));

/**
 * Returns a predicate for the texts that have all the words of `filter`, in any case. A word that is one of the `names`
 * does not match a longer name, so that `web` does not find `web2`.
 */
export function matcher(filter, names = []) {
  const known = new Set(names.map((name) => name.toLowerCase()));
  const whole = (word) => (known.has(word) ? `(?<![\\w-])${patternOf(word)}(?![\\w-])` : patternOf(word));
  const patterns = filter.toLowerCase().split(/\s+/).filter(Boolean).map((word) => new RegExp(whole(word), "i"));
  return (text) => patterns.every((pattern) => pattern.test(text));
}

/**
 * Renders a sortable table that shows one page of `rows` at a time. A column has a `title`, `cell(row)`, and optionally
 * `sort(row)`, `numeric`, and `wide`, which hides the column in a narrow window until the user asks for it.
 * `search(row)` returns the text to which the filter is applied, and the filter is the URL's `q`. `names(row)` returns
 * the names that the filter matches only as a whole. `onShown` gets the keys of the page's rows. The order and the page
 * are remembered under the `label`.
 */
export function Table({ label, rows, rowKey, columns, search, names, empty, onShown, pageRows = PAGE_ROWS }) {
  const filter = (search && route.use().query.q) || "";
  const [order, setOrder] = useRemembered(`${label} order`, null);
  const [wantedPage, setPage] = useRemembered(`${label} page`, 0);
  const [hasAllColumns, setAllColumns] = useRemembered(`${label} columns`, false);
  const box = useRef();

  const matches = filter && matcher(filter, names && rows.flatMap(names));
  const found = rows.filter((row) => !filter || matches(search(row)));
  const sort = columns.find((column) => column.title === order?.title)?.sort;
  if (sort) found.sort((a, b) => order.sign * compare(sort(a), sort(b)));
  const lastPage = Math.max(Math.ceil(found.length / pageRows) - 1, 0);
  const page = Math.min(wantedPage, lastPage);
  const shown = found.slice(page * pageRows, (page + 1) * pageRows);
  const keys = shown.map(rowKey);
  useEffect(() => void onShown?.(keys), [keys.join()]);
  if (!rows.length) return empty;

  const classOf = (column) => `${column.numeric ? "numeric" : ""} ${column.wide ? "wide" : ""}`;
  const heading = (column) => {
    const sign = order?.title === column.title ? order.sign : 0;
    const toggle = () => setOrder({ title: column.title, sign: -sign || (column.numeric ? -1 : 1) });
    return html`
      <th scope="col" class=${classOf(column)} aria-sort=${sign ? (sign > 0 ? "ascending" : "descending") : undefined}>
        ${column.sort ? html`<button type="button" onClick=${toggle}>${column.title}</button>` : column.title}
      </th>`;
  };
  const onInput = (event) => {
    if (wantedPage) setPage(0);
    setQuery({ q: event.target.value });
  };
  const turnTo = (next) => () => {
    setPage(next);
    if (box.current.getBoundingClientRect().top < 0) box.current.closest(".card").scrollIntoView();
  };
  return html`
    ${search && html`
      <div class="table-bar">
        <input type="search" placeholder="Filter (press /)" aria-label="Filter ${label}" value=${filter} onInput=${onInput} />
        <span class="muted" role="status">${filter && `${count(found.length)} of ${count(rows.length)}`}</span>
      </div>`}
    <div ref=${box} class="table-scroll ${hasAllColumns ? "all-columns" : ""}">
      <table aria-label=${label}>
        <thead><tr>${columns.map(heading)}</tr></thead>
        <tbody>
          ${shown.map((row, index) => html`
            <tr key=${keys[index]}>${columns.map((column) => html`<td class=${classOf(column)}>${column.cell(row)}</td>`)}</tr>`)}
        </tbody>
      </table>
    </div>
    ${columns.some((column) => column.wide) && html`
      <button type="button" class="more-columns" onClick=${() => setAllColumns(!hasAllColumns)}>${hasAllColumns ? "Fewer columns" : "More columns"}</button>`}
    ${!found.length && html`<p class="loading">Nothing matches this filter.</p>`}
    ${lastPage > 0 && html`
      <div class="table-bar pages">
        <span class="muted">${count(page * pageRows + 1)}–${count(page * pageRows + shown.length)} of ${count(found.length)}</span>
        <button type="button" disabled=${page === 0} onClick=${turnTo(page - 1)}>Previous</button>
        <button type="button" disabled=${page === lastPage} onClick=${turnTo(page + 1)}>Next</button>
      </div>`}`;
}
