// Follows a log: the lines come as server-sent events, the last ones first.
"use strict";

const MOST = 2000; // lines that are kept
const AGAIN_MS = 2000;
const rows = document.querySelector("tbody");
const filter = document.getElementById("filter");
const pause = document.getElementById("pause");
let stream = null;
let hasEnded = false;
let paused = false;
let held = []; // not shown yet
let again = false; // whether they take the place of all that is shown

// The rules of the search in log_search.py.
function wanted(row) {
  const [, task, node, message] = [...row.children].map((cell) => cell.textContent.toLowerCase());
  const occurs = (term) => message.includes(term) || term === task || term === node;
  const terms = [...filter.value.toLowerCase().matchAll(/(-?)(?:"([^"]+)"|(\S+))/g)];
  return terms.every(([, minus, phrase, word]) => occurs(phrase || word) !== Boolean(minus));
}

function add(lines) {
  for (const line of lines) {
    const row = document.createElement("tr");
    line.forEach((text, place) => {
      const cell = document.createElement(place ? "td" : "th");
      if (!place) cell.scope = "row";
      cell.textContent = text;
      row.append(cell);
    });
    row.hidden = !wanted(row);
    // Each task's lines arrive separately, so a line may be older than the last one shown.
    let previous = rows.lastElementChild;
    while (previous && previous.firstChild.textContent > line[0]) previous = previous.previousElementSibling;
    if (previous) previous.after(row);
    else rows.prepend(row);
  }
  while (rows.childElementCount > MOST) rows.firstElementChild.remove();
}

function listen() {
  if (stream || hasEnded || document.hidden) return;
  let isFirst = true;
  stream = new EventSource(`${location.pathname}/lines${location.search}`);
  stream.onopen = () => { document.getElementById("lost").hidden = true; };
  stream.onmessage = (message) => {
    const lines = JSON.parse(message.data);
    if (typeof lines === "string") {
      end(lines);
      return;
    }
    if (isFirst) { // these are the last lines once more, and what has come since
      held = [];
      again = true;
      isFirst = false;
    }
    held = [...held, ...lines].slice(-MOST);
    show();
  };
  stream.onerror = async () => {
    document.getElementById("lost").hidden = false;
    stream.close();
    stream = null;
    const status = await fetch(location.href).then((page) => page.status, () => 0); // a stream hides its own
    if (status === 403) location.reload(); // which shows the refusal
    else if (status === 404) end("The service or task was removed, so its log has ended.");
    else setTimeout(listen, AGAIN_MS);
  };
}

// Keeps the lines on the page, because a reload would no longer find them.
function end(reason) {
  hasEnded = true;
  stream?.close();
  stream = null;
  paused = false;
  show();
  pause.hidden = document.getElementById("lost").hidden = true;
  Object.assign(document.getElementById("ended"), { textContent: reason, hidden: false });
}

function show() {
  if (paused) return;
  if (again) rows.replaceChildren();
  again = false;
  add(held);
  held = [];
}

filter.addEventListener("input", () => {
  for (const row of rows.children) row.hidden = !wanted(row);
});
pause.addEventListener("click", () => {
  paused = !paused;
  pause.textContent = paused ? "Resume" : "Pause";
  show();
});
document.addEventListener("visibilitychange", () => {
  if (document.hidden && stream) {
    stream.close();
    stream = null;
  }
  listen();
});
pause.hidden = false;
listen();
