package shop;

import java.util.HashMap;
import java.util.Map;
import org.springframework.http.ResponseEntity;
import org.springframework.security.core.annotation.AuthenticationPrincipal;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.cors.CorsConfiguration;

/** The routes that clients/suite requires, except for the event stream, which depends on the web stack. */
@RestController
class Routes {
    static CorsConfiguration corsRules() {
        var rules = new CorsConfiguration();
        rules.addAllowedOrigin("https://friend.example");
        return rules.applyPermitDefaultValues();
    }

    @PostMapping("/login")
    String login() {
        return "login";
    }

    @PostMapping("/logout")
    String logout() {
        return "logout";
    }

    @GetMapping("/public")
    String publicPage() {
        return "public";
    }

    @GetMapping("/hello")
    ResponseEntity<String> hello(@AuthenticationPrincipal Jwt jwt) {
        return ResponseEntity.ok().varyBy("Accept-Language").body(jwt == null ? "nobody" : jwt.getSubject());
    }

    @RequestMapping("/me")
    Map<String, Object> me(@AuthenticationPrincipal Jwt jwt) {
        var fields = new HashMap<String, Object>();
        fields.put("user_id", jwt.getSubject());
        fields.put("session_id", jwt.getClaim("sid"));
        fields.put("role", jwt.getClaim("role"));
        return fields;
    }
}
