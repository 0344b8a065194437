// Ranks search results. Sphinx's own ranking ties most pages, and then sorts them alphabetically.
var Scorer = {
  // Sphinx's default weights, which a custom scorer must repeat.
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,

  // Prefers pages with a heading that contains all words of the query, and puts contributors' pages last.
  score([page, , , , score]) {
    const words = new URLSearchParams(location.search).get("q").toLowerCase().split(/\s+/);
    const { alltitles, docnames } = Search._index;
    const hasHeading = Object.entries(alltitles).some(
      ([heading, places]) =>
        words.every((word) => heading.toLowerCase().includes(word)) &&
        places.some(([number]) => docnames[number] === page),
    );
    const isForUsers = /^(README|SECURITY|deploy\/|docs\/(?!design\/|dependencies|simulator))/.test(page);
    return score + (hasHeading ? 20 : 0) + (isForUsers ? 100 : 0);
  },
};
