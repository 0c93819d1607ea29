// Small components that tables and pages share.

import { ago, dateTime } from "../lib/format.js";
import { html, useEffect, useState, useTick } from "../lib/ui.js";
import { Icon } from "./icon.js";

/** Renders a coloured label. `tone` is ok, warning, error, busy or neutral. */
export const Badge = ({ tone = "neutral", children }) => html`<span class="badge ${tone}">${children}</span>`;

/**
 * Renders a bar that shows `value` as a share of `max`. Without a `tone`, the bar changes its colour when it is nearly
 * full.
 */
export function Meter({ value, max, label, text, tone }) {
  if (value == null || !max) return html`<span class="muted">${value == null ? "–" : text}</span>`;
  const share = Math.min(value / max, 1);
  return html`
    <div class="meter ${tone ?? (share >= 0.95 ? "error" : share >= 0.8 ? "warning" : "")}">
      <span>${text ?? `${Math.round(share * 100)}%`}</span>
      <div role="meter" aria-label=${label} aria-valuemin="0" aria-valuemax="100" aria-valuenow=${Math.round(share * 100)}>
        <div style=${{ width: `${share * 100}%` }}></div>
      </div>
    </div>`;
}

export function Ago({ time }) {
  useTick(Math.abs(Date.now() - new Date(time)) < 60000 ? 1000 : 20000);
  return time ? html`<time datetime=${new Date(time).toISOString()} title=${dateTime(time)}>${ago(time)}</time>` : "–";
}

/** Renders a command line, with a button that copies it. */
export function Command({ text }) {
  const [isCopied, setCopied] = useState(false);
  useEffect(() => {
    const timer = isCopied && setTimeout(() => setCopied(false), 1500);
    return () => clearTimeout(timer);
  }, [isCopied]);
  const copy = () => navigator.clipboard.writeText(text).then(() => setCopied(true));
  return html`
    <div class="command">
      <code>${text}</code>
      <button type="button" onClick=${copy} title="Copy" aria-label=${isCopied ? "Copied" : `Copy: ${text}`}>
        <${Icon} name=${isCopied ? "copied" : "copy"} />
      </button>
    </div>`;
}
