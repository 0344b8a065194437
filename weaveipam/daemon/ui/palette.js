// Colours of members, on light and on dark pages. The simulator's report has them from here.

// prettier-ignore
export const COLOURS = [
  "#4477aa", "#ddcc77", "#882255", "#88ccee", "#117733", "#cc6677", "#999933", "#aa4499",
  "#44aa99", "#6c4302", "#70b3f7", "#4e3e89", "#a57710", "#8fe1a1", "#2c516b", "#8d92e4",
  "#5a8451", "#f2a9be", "#81586b", "#cd867a", "#7b88ae", "#c89cd2", "#79c09a", "#d3a46e",
  "#584a3b", "#a97cc9", "#58e3dc", "#4a5c38", "#a193bc", "#2569a8", "#c9b957", "#965200",
  "#3dbfe2", "#b6a643", "#7b4487", "#6ccac4", "#688e3b", "#6b5e84", "#fb9989", "#a85334",
];
