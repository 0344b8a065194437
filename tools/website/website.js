// Folds the sidebar's sections, and adds copy buttons. The pages also work without this script.

function foldSection(caption) {
  const pages = caption.nextElementSibling;
  const section = document.createElement("details");
  const summary = document.createElement("summary");
  summary.className = "caption";
  summary.textContent = caption.textContent;
  section.open = pages.classList.contains("current");
  caption.replaceWith(section);
  section.append(summary, pages);
  return section;
}

// Returns the text of a code block, without the prompts and the output of a console session.
function textToCopy(block) {
  const code = block.querySelector("pre").cloneNode(true);
  code.querySelectorAll(".gp, .go").forEach((part) => part.remove());
  return code.textContent.trimEnd();
}

function addCopyButton(block) {
  const button = document.createElement("button");
  button.className = "copy";
  button.textContent = "Copy";
  button.addEventListener("click", async () => {
    await navigator.clipboard.writeText(textToCopy(block));
    button.textContent = "Copied";
    setTimeout(() => (button.textContent = "Copy"), 2000);
  });
  block.append(button);
}

const sections = [...document.querySelectorAll(".sidebar-tree > .caption")].map(foldSection);
if (!sections.some((section) => section.open)) sections[0].open = true;

// Browsers offer no clipboard to a page that another host serves without TLS.
if (navigator.clipboard) {
  [...document.querySelectorAll(":not(.highlight-text) > .highlight")].filter(textToCopy).forEach(addCopyButton);
}
