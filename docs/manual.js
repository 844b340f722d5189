// Marks the tables that are wider than the text, which manual.css then shows row by row instead of cutting them off.
const LONG_CELL = 60; // characters; such a cell is hard to read in a narrow column
const article = document.querySelector("article");
const tables = [...article.querySelectorAll("table")];
let fittedWidth = 0;

function fitTables() {
  if (article.clientWidth === fittedWidth) return;
  fittedWidth = article.clientWidth;
  for (const table of tables) table.removeAttribute("data-stacked");
  const tooWide = tables.filter((table) => table.scrollWidth > fittedWidth);
  for (const table of tooWide) table.setAttribute("data-stacked", "");
}

for (const cell of article.querySelectorAll("td")) {
  const heading = cell.closest("table").rows[0].cells[cell.cellIndex].textContent;
  if (heading) cell.dataset.heading = heading;
  cell.toggleAttribute("data-long", cell.textContent.length > LONG_CELL);
}

// GitHub needs a backslash before a | in a table's code, and Python-Markdown does not remove it.
for (const code of article.querySelectorAll("td code")) code.textContent = code.textContent.replaceAll("\\|", "|");

fitTables();
window.addEventListener("resize", fitTables);
