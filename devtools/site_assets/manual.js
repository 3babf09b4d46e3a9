// Copies each column's title to its cells, because manual.css hides the header row on a phone.
for (const table of document.querySelectorAll(".md-typeset table:not([class])")) {
  const titles = [...table.querySelectorAll("th")].map((cell) => cell.textContent.trim());
  for (const cell of table.querySelectorAll("td")) {
    if (titles[cell.cellIndex]) cell.dataset.title = titles[cell.cellIndex];
  }
}

// A long name may wrap between its words, so that it leaves room for the other columns.
for (const code of document.querySelectorAll(".md-typeset td code:not(:has(*))")) {
  if (code.textContent.length > 20) {
    const words = code.textContent.split(/(?<=\w[_./])/);
    code.replaceChildren(...words.flatMap((word) => [word, document.createElement("wbr")]));
  }
}
