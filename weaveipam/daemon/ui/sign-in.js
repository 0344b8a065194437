// Signs in with the token behind the sign # of the address, and removes it from there.

const form = document.querySelector("form"),
  asked = new URLSearchParams(location.hash.slice(1));
const token = asked.get("token");
asked.delete("token");
const view = String(asked);
// A browser keeps what follows the sign # when it is sent elsewhere. So a link still leads to its view.
if (view) form.action += "#" + view;
if (token) {
  history.replaceState(null, "", location.pathname + (view && "#" + view));
  form.elements.token.value = token;
  form.submit();
}
