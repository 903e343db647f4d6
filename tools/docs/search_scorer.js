// By default, Sphinx puts Python objects first, and ranks a page's title no higher than any of its headings.
var Scorer = {
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,
  objNameMatch: 10,
  objPartialMatch: 3,
  objPrio: {},
  objPrioDefault: 0,
  score([, title, anchor, , score]) {
    const query = new URLSearchParams(location.search).get("q").trim().toLowerCase();
    const isAboutQuery = !anchor && title.toLowerCase().includes(query);
    return isAboutQuery ? score + 10 : score;
  },
};
