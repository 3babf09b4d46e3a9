// Keeps the open page live: when the swarm's state has changed, the page is fetched again, and the elements that differ are replaced.
"use strict";

const PAUSE_MS = 500; // between two fetches, at least
const AGAIN_MS = 1000; // after a failure
const USAGE_MS = 10000; // usage and logs change without an event
const OVERDUE_MS = 15000; // after which a fetch counts as a lost connection, although it continues
let stream = null;
let due = false;
let fetching = false;

function lost(isLost) {
  document.getElementById("lost").hidden = !isLost;
  document.getElementById("lost-since").textContent = `${document.getElementById("at").textContent}.`;
}

function refresh() {
  if (fetching) {
    due = true;
    return;
  }
  fetching = true;
  due = false;
  const request = new XMLHttpRequest(); // it makes documents without a sink that Trusted Types forbid
  request.open("GET", location.href);
  request.responseType = "document";
  const overdue = setTimeout(lost, OVERDUE_MS, true);
  request.onloadend = () => {
    clearTimeout(overdue);
    if (request.status === 403) { // the caller's access has ended, and the page of a refusal has no script
      location.reload();
      return;
    }
    const page = request.response;
    const failed = ![200, 404].includes(request.status); // 404: the page's subject was removed
    if (!failed && page && page.getElementById("main")) {
      patch(page);
    }
    const why = page?.querySelector("h1")?.textContent;
    document.getElementById("lost-why").textContent = failed && why ? `${why.replace(/\.$/, "")}.` : "";
    lost(failed);
    setTimeout(() => {
      fetching = false;
      if (due || failed) refresh();
    }, failed ? AGAIN_MS : PAUSE_MS);
  };
  request.send();
}

// Changes `old` in place, so that focus, selections, scroll positions and typed text survive.
function morph(old, fresh) {
  if (old.isEqualNode(fresh)) return;
  if (old.nodeType !== Node.ELEMENT_NODE) {
    old.nodeValue = fresh.nodeValue;
    return;
  }
  for (const name of old.getAttributeNames()) {
    if (name !== "open" && !fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  const key = (node) => `${node.nodeName}#${node.id || ""}`;
  const unused = new Map([...old.childNodes].map((node) => [key(node), []]));
  for (const node of old.childNodes) unused.get(key(node)).push(node);
  const children = [...fresh.childNodes].map((node) => {
    const match = unused.get(key(node))?.shift();
    if (match) morph(match, node);
    return match || document.importNode(node, true);
  });
  for (const node of [...unused.values()].flat()) node.remove();
  let next = old.firstChild;
  for (const node of children) {
    // Moving an element resets its scroll position, so text is skipped here and moved in its turn.
    while (next && next !== node && next.nodeType === Node.TEXT_NODE) next = next.nextSibling;
    if (node === next) next = next.nextSibling;
    else old.insertBefore(node, next);
  }
}

function patch(page) {
  const focused = document.activeElement;
  morph(document.getElementById("main"), page.getElementById("main"));
  if (focused && focused !== document.activeElement) focused.focus({ preventScroll: true });
  for (const id of ["live", "at"]) {
    const text = page.getElementById(id).textContent;
    if (document.getElementById(id).textContent !== text) document.getElementById(id).textContent = text;
  }
}

function listen() {
  if (stream || document.hidden) return;
  stream = new EventSource("/swarm-agent/dashboard/events");
  stream.onmessage = refresh; // the first message comes at once
  stream.onerror = () => {
    lost(true);
    stream.close();
    stream = null;
    setTimeout(refresh, AGAIN_MS); // a stream hides its status
    setTimeout(listen, AGAIN_MS);
  };
}

document.addEventListener("visibilitychange", () => {
  if (document.hidden && stream) {
    stream.close();
    stream = null;
  }
  listen();
});
setInterval(() => document.hidden || refresh(), USAGE_MS);
listen();
