// Ranks search results. Sphinx's own ranking ties most pages, and then sorts them alphabetically.
var Scorer = {
  // Sphinx's default weights, which a custom scorer must repeat.
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,

  // Prefers pages whose title or a heading contains all words of the query, and puts the changelog last.
  score([page, , anchor, , score]) {
    const words = new URLSearchParams(location.search).get("q").toLowerCase().trim().split(/\s+/);
    const matches = (heading) => words.every((word) => heading.toLowerCase().includes(word));
    const { alltitles, docnames, titles } = Search._index;
    const number = docnames.indexOf(page);
    const hasHeading = Object.entries(alltitles).some(
      ([heading, places]) => matches(heading) && places.some(([place]) => place === number),
    );
    if (page !== "CHANGELOG") score += 100;
    if (hasHeading) score += 20;
    if (matches(titles[number])) score += 10;
    if (anchor === `#${words.join("-")}`) score += 5;
    return score;
  },
};

// Sphinx drops numbers from the query, and has no setting to keep them.
const parseWords = Search._parseQuery;
Search._parseQuery = (query) => {
  const parsed = parseWords(query);
  const [, searched, , highlighted] = parsed;
  // A pasted message also has counts and addresses, which must not hide the pages that explain it.
  for (const number of query.match(/(?<![\w.])\d{3,}(?!\w|\.\d)/g) ?? []) {
    if (number in Search._index.terms || number in Search._index.titleterms) {
      searched.add(number);
      highlighted.add(number);
    }
  }
  return parsed;
};
