// Copies each column's title to its cells, because manual.css hides the header row on a phone.
for (const table of document.querySelectorAll(".md-typeset table:not([class])")) {
  const titles = [...table.querySelectorAll("th")].map((cell) => cell.textContent.trim());
  for (const cell of table.querySelectorAll("td")) {
    if (titles[cell.cellIndex]) cell.dataset.title = titles[cell.cellIndex];
  }
}
