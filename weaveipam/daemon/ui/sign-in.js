// Signs in with the token behind the sign # of the address, and removes it from there.

function signIn() {
  const form = document.querySelector("form"),
    asked = new URLSearchParams(location.hash.slice(1));
  const token = asked.get("token");
  asked.delete("token");
  const view = String(asked) && `#${asked}`;
  // A browser keeps what follows the sign # when it is sent elsewhere. So a link still leads to its view.
  form.action = `sign-in${view}`;
  if (!token) return;
  history.replaceState(null, "", location.pathname + view);
  form.elements.token.value = token;
  form.submit();
}

signIn();
// A URL that differs only in its token does not load the page again.
addEventListener("hashchange", signIn);
