// The pages of the manual link to each other's files. In rustdoc, a link to a page leads to the page's module instead.
// Other files of the repository are not part of rustdoc, so their links and images become text with the file's path.
function linkPagesToModules(pages) {
  for (const element of document.querySelectorAll(".docblock a[href], .docblock img")) {
    const target = element.getAttribute("href") ?? element.getAttribute("src");
    if (target.startsWith("#") || target.includes(":") || target.includes(".html")) continue;
    const [path, anchor = ""] = target.split("#");
    const page = pages.find((name) => path === name + ".md");
    if (page) {
      element.href = "../" + page.replaceAll("-", "_") + "/index.html#" + anchor;
    } else {
      const file = path.startsWith("../") ? path.slice(3) : "docs/" + path;
      element.replaceWith(...element.childNodes, element.alt ?? "", " (" + file + ")");
    }
  }
}
