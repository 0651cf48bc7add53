// Leads to the page of a link after the login: a redirect keeps the fragment of its request.

document.forms[0].action = `login${location.hash}`;
