// The login form, and the logged-in user in the navigation.

import { field } from "./dialog.js";
import { h, setText } from "./dom.js";
import { post } from "./server.js";

let ticketFailure = "";

// Starts the session of a link from `pillion console`, if the address is one. The ticket is in the
// fragment, which no server or proxy logs.
export async function redeemTicket() {
  const ticket = location.hash.match(/^#ticket=([\w-]+)$/)?.[1];
  if (!ticket) return;
  history.replaceState(null, "", location.pathname);
  await post("api/login", { ticket }).catch((error) => { ticketFailure = error.message; });
}

// The page is loaded again after a login or a logout, so that no view keeps the previous user's data.
export function login() {
  const username = h("input", { name: "username", autocomplete: "username", autocapitalize: "none", required: true });
  const password = h("input", { name: "password", type: "password", autocomplete: "current-password", required: true });
  const [status, confirm] = [h("p", { class: "bad", role: "alert" }, ticketFailure), h("button", { class: "main" }, "Log in")];
  async function onsubmit(event) {
    event.preventDefault();
    confirm.disabled = true;
    try {
      await post("api/login", { username: username.value, password: password.value });
      location.reload();
    } catch (error) {
      setText(status, error.message);
      confirm.disabled = false;
      password.select();
    }
  }
  const element = h("form", { class: "card login", method: "post", onsubmit },
    h("h1", {}, "Log in"), h("p", { class: "soft" }, "Run ", h("code", {}, "pillion console"), " in the project's folder for a link that logs you in, or use a user of the broker."),
    field("User name", username), field("Password", password), status, confirm);
  return { title: "Log in", element, focus: () => username.focus() };
}

export function showUser({ name }) {
  const logOut = () => post("api/logout", {}).finally(() => location.reload());
  document.querySelector("nav").after(h("div", { class: "user" },
    h("span", { title: name }, name), h("button", { type: "button", class: "quiet", onclick: logOut }, "Log out")));
}
